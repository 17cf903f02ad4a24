package faults

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"testing"

	"curia"
)

// It is not parallel, because it reads the log of the process.
func TestLostPermissionIsNoEmptyPrefix(t *testing.T) {
	server := startCluster(t, 1, append(withACLs, "-shards=2")...)[0]
	var policy, token struct{ ID, SecretID string }
	rules := fmt.Sprintf(`{"Name":"all","Rules":%q}`, `key_prefix "" { policy = "write" }`)
	must(t, server.Request(http.MethodPut, "/v1/acl/policy", rules, &policy))
	must(t, server.Request(http.MethodPut, "/v1/acl/token", `{"Policies":[{"Name":"all"}]}`, &token))
	ctx, client := testContext(t), dial(t, curia.Config{Token: token.SecretID}, server)
	must(t, server.Request(http.MethodPut, "/v1/acl/token/00000000-0000-0000-0000-000000000002", `{"Policies":[{"Name":"all"}]}`, nil))
	anonymous := dial(t, curia.Config{}, server)
	must(t, client.Put(ctx, "jobs/1", nil))
	var logged bytes.Buffer
	log.SetOutput(&logged)
	defer log.SetOutput(os.Stderr)

	// They run at once, because each may take the wait of a query to notice.
	follow := func(c *curia.Client, prefix string) <-chan curia.Event {
		states := make(chan curia.Event, 10)
		go func() {
			defer close(states)
			for state := range c.Watch(ctx, prefix) {
				states <- state
			}
		}()
		return states
	}
	watches := make(map[string]<-chan curia.Event)
	for _, prefix := range []string{"", "jobs/", "empty/", "empty in all shards"} {
		watches[prefix], watches[prefix+", anonymous"] = follow(client, prefix), follow(anonymous, prefix)
	}
	check := func(want bool) {
		t.Helper()
		marks := make(map[string]bool)
		for prefix, w := range watches {
			state := <-w
			if state.Kind != curia.EventState {
				t.Fatalf("the watch of %q has yielded %+v", prefix, state)
			}
			marks["watch of "+prefix] = state.Filtered
		}
		for name, c := range map[string]*curia.Client{"": client, "anonymous ": anonymous} {
			for _, r := range []curia.Range{{}, {Reverse: true, Limit: 1}} {
				page, err := c.Page(ctx, "jobs/", r)
				must(t, err)
				s := c.Scan(ctx, "", r)
				for _, err := range s.All() {
					must(t, err)
				}
				marks[fmt.Sprint(name, "page", r)], marks[fmt.Sprint(name, "scan", r)] = page.Filtered, s.Filtered()
			}
			for verb, op := range map[string]curia.Op{"OpList": curia.OpList("jobs/"), "OpGet": curia.OpGet("jobs/1")} {
				result, err := c.Do(ctx, op)
				must(t, err)
				marks[name+verb] = result.Filtered
			}
			_, err := c.Txn(ctx, curia.OpGetOrEmpty("jobs/2"))
			marks[name+"OpGetOrEmpty"] = errors.Is(err, curia.ErrPermission)
			_, err = c.Count(ctx, "jobs/", curia.Range{})
			marks[name+"Count"] = errors.Is(err, curia.ErrPermission)
			_, err = c.List(ctx, "jobs/")
			marks[name+"List"] = errors.Is(err, curia.ErrPermission)
		}
		marks["one warning of each client"] = strings.Count(logged.String(), "prefix=jobs/\n") == 2
		for name, got := range marks {
			if got != want {
				t.Errorf("%s: got %v, want %v", name, got, want)
			}
		}
	}
	check(false)
	must(t, server.Request(http.MethodDelete, "/v1/acl/policy/"+policy.ID, "", nil))
	check(true)
	// The client need not have listed the prefix before.
	_, err := client.List(ctx, "jobs")
	wantError(t, err, curia.ErrPermission)
	_, err = anonymous.List(ctx, "job")
	wantError(t, err, curia.ErrPermission)
	_, err = client.Do(ctx, curia.OpCheck("jobs/1", 1))
	wantError(t, err, curia.ErrPermission)
}

func TestPartialViewThatIsEmpty(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1, withACLs...)[0]
	rules := fmt.Sprintf(`{"Name":"app","Rules":%q}`, `key_prefix "app/" { policy = "read" }`)
	must(t, server.Request(http.MethodPut, "/v1/acl/policy", rules, nil))
	must(t, server.Request(http.MethodPut, "/v1/acl/token/00000000-0000-0000-0000-000000000002", `{"Policies":[{"Name":"app"}]}`, nil))
	ctx, client := testContext(t), dial(t, curia.Config{}, server)
	for prefix, r := range map[string]curia.Range{"app/": {}, "": {Start: "app/", End: "app0"}} {
		page, pageErr := client.Page(ctx, prefix, r)
		_, countErr := client.Count(ctx, prefix, r)
		if err := errors.Join(pageErr, countErr); err != nil || page.Filtered {
			t.Errorf("%q: got %+v, %v", prefix, page, err)
		}
		_, err := client.List(ctx, prefix)
		must(t, err)
	}
}
