package faults

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"curia"
	"curia/internal/agenttest"
)

// awaitSide reads until the client gets side. It must not get never before.
func awaitSide(ctx context.Context, t *testing.T, client *curia.Client, side, never string) {
	t.Helper()
	for {
		entry, err := client.Get(ctx, "side")
		switch {
		case string(entry.Value) == side:
			return
		case string(entry.Value) == never || ctx.Err() != nil:
			t.Fatalf("got %q, %v, want %q", entry.Value, err, side)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// awaitStatus waits until an agent's answer about the leader is as wanted.
func awaitStatus(ctx context.Context, t *testing.T, agent *agenttest.Agent, isWanted func(*http.Response) bool) {
	t.Helper()
	for ; ; time.Sleep(20 * time.Millisecond) {
		must(t, ctx.Err())
		resp, err := http.Get("http://" + agent.Address + "/v1/status/leader")
		must(t, err)
		if resp.Body.Close(); isWanted(resp) {
			return
		}
	}
}

func TestClientStaysWithTheMajorityUntilItIsGone(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	cluster := startCluster(t, 3)
	old := dial(t, curia.Config{}, cluster...)

	mistaken := cluster[0]
	mistaken.Stop(os.Kill)
	recovery := agenttest.Command("operator", "raft", "recover", "-force",
		"-data-dir="+filepath.Join(mistaken.Dir, "data"), filepath.Base(mistaken.Dir))
	if output, err := recovery.CombinedOutput(); err != nil {
		t.Fatal(err, string(output))
	}
	must(t, mistaken.Start(cluster.ServerFlags("-executors=2")...))
	for i, side := range []string{"recovered", "majority"} {
		must(t, cluster[i].AwaitReady())
		must(t, cluster[i].Request(http.MethodPut, "/v1/kv/side", side, nil))
	}
	clients := []*curia.Client{old, dial(t, curia.Config{}, cluster...)}
	for _, client := range clients {
		awaitSide(ctx, t, client, "majority", "recovered")
	}

	// The last server of the majority has no leader, but has seen both clusters work.
	awaitStatus(ctx, t, cluster[1], func(resp *http.Response) bool {
		return strings.Contains(resp.Header.Get("X-Curia-Affiliation"), ",")
	})
	cluster[2].Stop(os.Kill)
	awaitStatus(ctx, t, cluster[1], func(resp *http.Response) bool { return resp.ContentLength <= int64(len("\"\"\n")) })
	clients = append(clients, dial(t, curia.Config{}, cluster...))
	// After 10 s the clients' own wait ends, and that server refuses them.
	var wg sync.WaitGroup
	for i, client := range clients {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for began := time.Now(); time.Since(began) < 15*time.Second; {
				if entry, err := client.Get(ctx, "side"); !errors.Is(err, curia.ErrUnavailable) {
					t.Errorf("client %d: got %q, %v, want %v", i, entry.Value, err, curia.ErrUnavailable)
					return
				}
			}
		}()
	}
	wg.Wait()

	cluster[1].Stop(os.Kill)
	for _, client := range clients {
		awaitSide(ctx, t, client, "recovered", "majority")
	}
}
