package wire

import (
	"fmt"
	"strings"
	"testing"
)

// These are the bytes of engine/store/fsm/src/sessions/renewal.rs.
func TestRenewalHasTheFormThatServersNeedNotDecode(t *testing.T) {
	id := strings.Repeat("i", 36)
	want := "\x82\xa2Op\xa5renew\xa7Session\x8c\xa2ID\xd9\x24" + id +
		"\xa4Name\xa0\xa4Node\xa0\xa9LockDelay\x00\xa8Behavior\xa0\xa3TTL\xa0\xaaNodeChecks\x90\xadServiceChecks\x90" +
		"\xabCreateIndex\x00\xabModifyIndex\x00\xa5TtlMs\x00\xabRenewedAtMs\x00"
	checkEqual(t, "the body", string(RenewSessions(id).Op.Value), want)
	checkEqual(t, "the shard", RenewSessions(id).Shard(Placement{Shards: 7}), uint16(0))
}

func TestSessionTextsAreThoseOfTheServers(t *testing.T) {
	texts := string(readGolden(t, "../frames/src/texts.rs"))
	for name, text := range map[string]string{
		"INVALID_SESSION": InvalidSession, "OUTLIVES_NODE": outlivesNode,
	} {
		if !strings.Contains(texts, fmt.Sprintf("const %s: &str = %q;", name, text)) {
			t.Errorf("%s is not %q", name, text)
		}
	}
}
