// Test of the Spring Cloud Consul application in ../spring.

package clients

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
)

// The policy of docs/guides/integrations.md.
const springRules = `
	service "shop"       { policy = "write" }
	service_prefix ""    { policy = "read" }
	node_prefix ""       { policy = "read" }
	key_prefix "config/" { policy = "read" }`

// Spring's blocking queries wait for 55 s. A change must not wait for that timeout.
const changeArrivesWithin = 30 * time.Second

func springAnswer(path string) string {
	response, err := http.Get("http://" + agentHost + ":8080" + path)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	return string(must(io.ReadAll(response.Body)))
}

func TestSpringApplication(t *testing.T) {
	setGreeting := func(text string) {
		must(admin.KV().Put(&api.KVPair{Key: "config/shop/greeting", Value: []byte(text)}, nil))
	}
	setGreeting("first")
	java := exec.Command("java", "-XX:TieredStopAtLevel=1", "-jar", os.Getenv("SPRING_JAR"))
	java.Env = append(os.Environ(), "AGENT_HOST="+agentHost, "CONSUL_TOKEN="+newToken(t, springRules))
	start("spring", java)
	defer kill(java)

	waitFor("the application is registered and healthy", 3*timeout, func() bool { return len(passing("shop")) == 1 })
	equal(t, "greeting", springAnswer("/greeting"), "first")
	equal(t, "discovered instances", springAnswer("/instances"), `["http://`+agentHost+`:8080"]`)
	for _, text := range []string{"second", "third"} {
		setGreeting(text)
		waitFor("the greeting is "+text, changeArrivesWithin, func() bool { return springAnswer("/greeting") == text })
	}

	check(java.Process.Signal(syscall.SIGTERM))
	waitFor("the application has deregistered", timeout, func() bool {
		return len(mustRead(admin.Catalog().Service("shop", "", nil))) == 0
	})
}
