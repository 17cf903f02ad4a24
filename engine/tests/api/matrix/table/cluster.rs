//! Table rows for sessions, config entries and the cluster itself.

use super::super::row::{Ask, Row, put, row};

pub const SESSION: Ask = put("/v1/session/create", "{\"Node\": \"n1\", \"Checks\": []}");
/// What leaves a record of the end of a [`SESSION`].
pub const END_WITH_KEY: [Ask; 2] = [
    put("/v1/kv/lost?acquire=$ID", ""),
    put("/v1/session/destroy/$ID", ""),
];
const ELSEWHERE: Ask = put("/v1/session/create", "{\"Node\": \"n2\", \"Checks\": []}");
const KEY: Ask = put("/v1/kv/elsewhere", "$N");
const RULE: &str = "session \"n1\" { policy = \"$A\" }";
const WRITE: &str = "'session:write' on \"n1\"";

pub fn rows() -> Vec<Row> {
    [sessions(), config(), itself()].concat()
}

fn sessions() -> Vec<Row> {
    vec![
        row("PUT", "/v1/session/create", "/v1/session/create")
            .json(SESSION.body)
            .gives(200, "\"ID\":")
            .writes(RULE, WRITE)
            .refuses_body(
                "{\"Node\": \"none\"}",
                500,
                "apply failed: Missing node registration",
            )
            .refuses_body(
                "{\"TTL\": \"1s\"}",
                500,
                "Invalid Session TTL '1000000000', must be between [10s=24h0m0s]",
            )
            .refuses_body(
                "{\"TTL\": \"x\"}",
                500,
                "Session TTL 'x' invalid: time: invalid duration \"x\"",
            )
            .refuses_body("{\"Behavior\": \"x\"}", 500, "Invalid Behavior setting 'x'")
            .refuses_body(
                "{\"Node\": \"n1\", \"NodeChecks\": [\"none\"]}",
                500,
                "apply failed: Missing check 'none' registration",
            ),
        row("PUT", "/v1/session/destroy/{id}", "/v1/session/destroy/$ID")
            .after(SESSION)
            .gives(200, "true")
            .writes(RULE, WRITE)
            .refuses("/v1/session/destroy/", 400, "Missing session"),
        row("PUT", "/v1/session/renew/{id}", "/v1/session/renew/$ID")
            .after(SESSION)
            .gives(200, "\"ID\":\"$ID\"")
            .writes(RULE, WRITE)
            .refuses("/v1/session/renew/", 400, "Missing session")
            .refuses(
                "/v1/session/renew/a0000000-0000-4000-8000-000000000000",
                404,
                "Session id 'a0000000-0000-4000-8000-000000000000' not found",
            ),
        row("GET", "/v1/session/ended", "/v1/session/ended")
            .gives(200, "\"Cause\":\"destroyed\"")
            // A destroy is shown only for its keys.
            .hides(
                "session \"n1\" { policy = \"$A\" }\nkey \"lost\" { policy = \"read\" }",
                200,
                "{\"Sessions\":[],",
            )
            .refuses("/v1/session/ended?key=", 400, "Invalid key of 0 bytes…")
            .refuses(
                "/v1/session/ended?session=a0000000-0000-4000-8000-0000000000000",
                400,
                "Invalid session of 37 bytes…",
            ),
        row("GET", "/v1/session/ended", "/v1/session/ended?key=lost")
            .gives(200, "\"Keys\":[\"lost\"]")
            .reads(
                "key \"lost\" { policy = \"$A\" }\nsession \"n1\" { policy = \"read\" }",
                "'key:read' on \"lost\"",
            ),
        row("GET", "/v1/session/info/{id}", "/v1/session/info/$ID")
            .after(SESSION)
            .gives(200, "\"ID\":\"$ID\"")
            .blocks(put("/v1/session/destroy/$ID", ""), SESSION)
            .hides(RULE, 200, "[]")
            .refuses("/v1/session/info/", 400, "Missing session"),
        row("GET", "/v1/session/list", "/v1/session/list")
            .after(SESSION)
            .gives(200, "\"ID\":\"$ID\"")
            .blocks(SESSION, KEY)
            .hides(RULE, 200, "[]"),
        row("GET", "/v1/session/node/{node}", "/v1/session/node/n1")
            .after(SESSION)
            .gives(200, "\"ID\":\"$ID\"")
            .blocks(SESSION, ELSEWHERE)
            .hides(RULE, 200, "[]")
            .refuses("/v1/session/node/", 400, "Missing node name"),
    ]
}

fn config() -> Vec<Row> {
    const WEB: Ask = put(
        "/v1/config",
        "{\"Kind\": \"service-defaults\", \"Name\": \"web\", \"Meta\": {\"n\": \"$N\"}}",
    );
    const DB: Ask = put(
        "/v1/config",
        "{\"Kind\": \"service-defaults\", \"Name\": \"db\", \"Meta\": {\"n\": \"$N\"}}",
    );
    const RESOLVER: Ask = put(
        "/v1/config",
        "{\"Kind\": \"service-resolver\", \"Name\": \"web\", \"Meta\": {\"n\": \"$N\"}}",
    );
    const RULE: &str = "service \"web\" { policy = \"$A\" }";
    vec![
        row("PUT", "/v1/config", "/v1/config")
            .json(WEB.body)
            .gives(200, "true")
            .writes(RULE, "'service:write' on \"web\"")
            .refuses_body(
                "{}",
                400,
                "Request decoding failed: Payload does not contain a kind…",
            )
            .refuses_body(
                "{\"Kind\": \"service-default\", \"Name\": \"a\"}",
                400,
                "…invalid config entry kind: service-default…",
            ),
        row("PUT", "/v1/config", "/v1/config")
            .json("{\"Kind\": \"proxy-defaults\", \"Name\": \"global\"}")
            .gives(200, "true")
            .writes("mesh = \"$A\"", "'mesh:write'"),
        // As in Consul 1.8.7, this entry is not shown to a request with an unknown token.
        row(
            "GET",
            "/v1/config/{kind}",
            "/v1/config/proxy-defaults/global",
        )
        .after(put(
            "/v1/config",
            "{\"Kind\": \"proxy-defaults\", \"Name\": \"global\"}",
        ))
        .gives(200, "\"Name\":\"global\"")
        .own((200, "\"Name\":\"global\""), (403, "ACL not found")),
        row("GET", "/v1/config/{kind}", "/v1/config/service-defaults")
            .after(WEB)
            .gives(200, "\"Name\":\"web\"")
            .blocks(WEB, RESOLVER)
            .hides(RULE, 200, "[]")
            .refuses(
                "/v1/config/made-up",
                400,
                "invalid config entry kind: made-up",
            ),
        row(
            "GET",
            "/v1/config/{kind}",
            "/v1/config/service-defaults/web",
        )
        .after(WEB)
        .gives(200, "\"Name\":\"web\"")
        .blocks(WEB, DB)
        .reads(RULE, "'service:read' on \"web\"")
        .refuses(
            "/v1/config/service-defaults/none",
            404,
            "Config entry not found for \"service-defaults\" / \"none\"",
        ),
        row(
            "DELETE",
            "/v1/config/{kind}",
            "/v1/config/service-defaults/web",
        )
        .after(WEB)
        .gives(200, "{}")
        .writes(RULE, "'service:write' on \"web\"")
        .refuses(
            "/v1/config/service-defaults",
            404,
            "Must provide both a kind and name to delete",
        )
        .refuses(
            "/v1/config/service-defaults/web?cas=x",
            400,
            "Error parsing cas value…",
        ),
    ]
}

fn itself() -> Vec<Row> {
    vec![
        row("GET", "/", "/").gives(200, "curia agent"),
        // `acl/native.rs` has the rows of what follows an upgrade.
        row("GET", "/v1/native", "/v1/native").gives(426, "'Upgrade: curia-native'"),
        row("GET", "/ui/{file}", "/ui/").gives(404, "The dashboard is disabled"),
        row(
            "GET",
            "/v1/operator/raft/activity",
            "/v1/operator/raft/activity",
        )
        .gives(200, "\"Points\":[")
        .reads("operator = \"$A\"", "'operator:read'")
        .refuses(
            "/v1/operator/raft/activity?after=x",
            400,
            "Invalid after value \"x\"…",
        ),
        row("GET", "/v1/operator/events", "/v1/operator/events")
            .gives(200, "\"Kind\":\"election\"")
            .reads("operator = \"$A\"", "'operator:read'"),
        row("GET", "/v1/status/leader", "/v1/status/leader").gives(200, ":8300\""),
        row("GET", "/v1/status/peers", "/v1/status/peers").gives(200, ":8300\""),
        row(
            "GET",
            "/v1/operator/raft/configuration",
            "/v1/operator/raft/configuration",
        )
        .gives(200, "\"Servers\":[")
        .modes()
        .reads("operator = \"$A\"", "'operator:read'"),
        row(
            "DELETE",
            "/v1/operator/raft/peer",
            "/v1/operator/raft/peer?address=nowhere",
        )
        .gives(
            500,
            "address \"nowhere\" was not found in the Raft configuration",
        )
        .writes("operator = \"$A\"", "'operator:write'")
        .refuses(
            "/v1/operator/raft/peer",
            400,
            "Must specify either ?id with the server's ID or ?address…",
        )
        .refuses(
            "/v1/operator/raft/peer?id=a&address=b",
            400,
            "Must specify only one of ?id or ?address",
        ),
        row(
            "POST",
            "/v1/operator/raft/transfer-leader",
            "/v1/operator/raft/transfer-leader?id=nobody",
        )
        .gives(500, "id \"nobody\" was not found in the Raft configuration")
        .writes("operator = \"$A\"", "'operator:write'"),
        row(
            "GET",
            "/v1/operator/autopilot/configuration",
            "/v1/operator/autopilot/configuration",
        )
        .gives(200, "\"MaxTrailingLogs\":250")
        .modes()
        .reads("operator = \"$A\"", "'operator:read'"),
        row(
            "PUT",
            "/v1/operator/autopilot/configuration",
            "/v1/operator/autopilot/configuration",
        )
        // For the next row: a server that stands still on a busy machine is not ill.
        .json("{\"MinQuorum\": 3, \"LastContactThreshold\": \"1h\"}")
        .gives(200, "true")
        .writes("operator = \"$A\"", "'operator:write'")
        .refuses_body(
            "{\"LastContactThreshold\": \"x\"}",
            400,
            "Error parsing autopilot config: LastContactThreshold: time: invalid duration \"x\"",
        ),
        row(
            "GET",
            "/v1/operator/autopilot/health",
            "/v1/operator/autopilot/health",
        )
        .gives(200, "\"Healthy\":true")
        .reads("operator = \"$A\"", "'operator:read'"),
        row(
            "GET",
            "/v1/operator/autopilot/state",
            "/v1/operator/autopilot/state",
        )
        .gives(200, "\"Status\":\"leader\"")
        .reads("operator = \"$A\"", "'operator:read'"),
        row(
            "GET",
            "/v1/operator/autopilot/may-stop",
            "/v1/operator/autopilot/may-stop?node=s1",
        )
        .gives(200, "\"Safe\":true")
        .reads("operator = \"$A\"", "'operator:read'")
        .refuses(
            "/v1/operator/autopilot/may-stop",
            400,
            "Must specify either ?node…",
        ),
        // `backup/restore.rs` tests what is in it, and that it comes back.
        row("GET", "/v1/snapshot", "/v1/snapshot")
            .gives(200, "")
            .modes()
            .writes("acl = \"$A\"", "'acl:write'"),
        row("PUT", "/v1/snapshot", "/v1/snapshot")
            .gives(500, "failed to decompress snapshot: gzip: invalid header")
            .writes("acl = \"$A\"", "'acl:write'")
            .refuses("/v1/snapshot?stale", 500, "stale not allowed for restore"),
        row(
            "GET",
            "/v1/operator/replication",
            "/v1/operator/replication",
        )
        .gives(200, "\"State\":\"primary\"")
        .reads("operator = \"$A\" acl = \"read\"", "'operator:read'"),
        row(
            "PUT",
            "/v1/operator/replication/confirm",
            "/v1/operator/replication/confirm?id=0",
        )
        .gives(400, "dc1 is the primary datacenter")
        .writes("operator = \"$A\" acl = \"write\"", "'operator:write'"),
        row("GET", "/v1/operator/clients", "/v1/operator/clients")
            .gives(200, "\"Clients\":[")
            .reads("operator = \"$A\"", "'operator:read'"),
        row(
            "GET",
            "/v1/operator/migration/attempt",
            "/v1/operator/migration/attempt",
        )
        .gives(200, "\"Number\":0"),
        row(
            "PUT",
            "/v1/operator/migration/attempt",
            "/v1/operator/migration/attempt",
        )
        .body("{\"TimeoutMs\": 300001}")
        .gives(400, "TimeoutMs must be from 1 to 300000")
        .writes("acl = \"$A\"", "'acl:write'"),
        row(
            "DELETE",
            "/v1/operator/migration/attempt/{number}",
            "/v1/operator/migration/attempt/1",
        )
        .gives(200, "false")
        .writes("acl = \"$A\"", "'acl:write'"),
        row(
            "PUT",
            "/v1/operator/migration/snapshot/{number}",
            "/v1/operator/migration/snapshot/1",
        )
        .gives(409, "attempt 1 is not open")
        .writes("acl = \"$A\"", "'acl:write'"),
        row(
            "PUT",
            "/v1/operator/migration/standby/{node}",
            "/v1/operator/migration/standby/web-1",
        )
        .json("{}")
        .gives(200, "true")
        .writes(
            "node \"web-1\" { policy = \"$A\" }",
            "'node:write' on \"web-1\"",
        ),
        row(
            "DELETE",
            "/v1/operator/migration/standby/{node}",
            "/v1/operator/migration/standby/gone",
        )
        .gives(200, "false")
        .writes("acl = \"$A\"", "'acl:write'"),
        row(
            "GET",
            "/v1/operator/migration/status",
            "/v1/operator/migration/status",
        )
        .gives(200, "\"Standbys\":[")
        .writes("acl = \"$A\"", "'acl:write'"),
        row("GET", "/v1/operator/servers", "/v1/operator/servers")
            .gives(200, "\"UptimeSeconds\":")
            .reads("operator = \"$A\"", "'operator:read'"),
        row("GET", "/v1/operator/status", "/v1/operator/status")
            .gives(200, "\"Problems\":[")
            .reads("operator = \"$A\"", "'operator:read'"),
        row("GET", "/v1/operator/top", "/v1/operator/top")
            .gives(200, "\"Clients\":[")
            .reads("operator = \"$A\"", "'operator:read'"),
        row("GET", "/v1/operator/usage", "/v1/operator/usage")
            .gives(200, "\"Usage\":{")
            .modes()
            .reads("operator = \"$A\"", "'operator:read'"),
    ]
}
