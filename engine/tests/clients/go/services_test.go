// Tests of services, their checks, and what an agent says of itself.

package clients

import (
	"net"
	"testing"

	"github.com/hashicorp/consul/api"
)

func passing(service string) []*api.ServiceEntry {
	return mustRead(admin.Health().Service(service, "", true, nil))
}

func TestServiceIsDiscoveredWhileItsCheckPasses(t *testing.T) {
	token := newToken(t, `
		service "web" { policy = "write" }
		node_prefix "" { policy = "read" }`)
	client := connect(token)
	instances := runWatch[[]*api.ServiceEntry](t, token, map[string]any{"type": "service", "service": "web", "passingonly": true})
	equal(t, "instances at first", len(receive(t, "the first result", instances)), 0)
	check(client.Agent().ServiceRegister(&api.AgentServiceRegistration{
		Name: "web", Port: 80, Meta: map[string]string{"version": "2"},
		Check: &api.AgentServiceCheck{CheckID: "web-ttl", TTL: "10m"},
	}))
	check(client.Agent().UpdateTTL("web-ttl", "ready", api.HealthPassing))
	equal(t, "port", receive(t, "the instance", instances)[0].Service.Port, 80)

	for filter, want := range map[string]int{`Service.Meta.version == "2"`: 1, `Service.Port != 80`: 0} {
		found := mustRead(client.Health().Service("web", "", true, &api.QueryOptions{Filter: filter}))
		equal(t, filter, len(found), want)
	}
	check(client.Agent().EnableServiceMaintenance("web", "upgrade"))
	equal(t, "instances in maintenance", len(receive(t, "the maintenance", instances)), 0)
	check(client.Agent().ServiceDeregister("web"))
}

func TestUDPCheckPasses(t *testing.T) {
	socket := must(net.ListenPacket("udp", agentHost+":0"))
	defer socket.Close()
	go func() {
		datagram := make([]byte, 1500)
		for {
			length, from, err := socket.ReadFrom(datagram)
			if err != nil {
				return
			}
			_, _ = socket.WriteTo(datagram[:length], from)
		}
	}()
	check(admin.Agent().ServiceRegister(&api.AgentServiceRegistration{
		Name: "echo", Check: &api.AgentServiceCheck{UDP: socket.LocalAddr().String(), Interval: "1s"},
	}))
	waitFor("the check passes", timeout, func() bool { return len(passing("echo")) == 1 })
	equal(t, "type", must(admin.Agent().Checks())["service:echo"].Type, "udp")
	check(admin.Agent().ServiceDeregister("echo"))
}

func TestAgentDescribesItself(t *testing.T) {
	self := must(admin.Agent().Self())
	equal(t, "node", self["Config"]["NodeName"], agentNode)
	equal(t, "dimensions of the coordinate", len(self["Coord"]["Vec"].([]any)), 8)
	equal(t, "members", len(must(admin.Agent().Members(false))), 4)
	waitFor("the node has its version", timeout, func() bool {
		return mustRead(admin.Catalog().Node(agentNode, nil)).Node.Meta["consul-version"] != ""
	})
	equal(t, "voters", len(must(admin.Operator().AutopilotState(nil)).Voters), 3)
}
