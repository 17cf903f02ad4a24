# The OpenAPI description of curia's HTTP API. scripts/test-openapi compares it with the route table and with real agents.
openapi: 3.1.0
info:
  title: curia HTTP API
  version: 0.11.0
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: |
    curia is a replicated store for keys, locks and a catalog of services. It serves Consul's HTTP API, which explains
    the names of the headers. Operations and parameters that Consul lacks are marked `x-curia-only`.

    ## Terms

    | Term | Meaning |
    |---|---|
    | agent | A curia process. A *server* has a copy of the data, and a *client agent* forwards requests to a server. |
    | datacenter | One cluster of servers, with its client agents and its own data. |
    | leader | The server that orders the writes. A write succeeds once a *quorum*, a majority of the voters, has stored it. |
    | index | The position of a write in the replicated log. It serves as the version of an object or a result. |
    | node | A machine in the *catalog*, with its service instances and health checks. Each agent registers its own. |
    | session | A lease that holds locks on keys. It ends when it is not renewed, or when a check that it names fails. |

    ## Requests

    - Any agent takes any request. Routes below `/v1/agent/` concern the agent that receives them.
    - **Leave out a boolean query parameter to turn it off.** Most count by their presence, so `?stale=false` is on.
    - A key may contain `/`, as it is or as `%2F`. Begin it without one: a path with `//` gets 301, and writes nothing.
    - `?pretty` indents a JSON response.
    - Later releases may add fields and enum values to responses. Ignore those that you do not know.

    ## Tolerated input

    Consul's clients target many versions and editions, so curia tolerates what it can safely ignore. It reads JSON
    bodies as leniently as Go does.

    | Request | Handling |
    |---|---|
    | unknown query parameter | Ignored, except in a `POST` to a key. |
    | misspelling of a parameter that decides what a write changes (`recurce`, `Cas`, `aquire`, `ends`) | 400, with the likely name. |
    | parameter of a listing or of a `POST` to a key (`end`, `max`, `ttl`) in another write | 400. |
    | `dry-run` in any write; `after`, `before` or `prefix` in the deletion of a prefix | 400. |
    | field that its verb does not use, in a transaction | 409, except that Consul's verbs ignore `Value`, `Flags`, `Index` and `Session`, as in Consul. |
    | `ns`, `partition`, as parameter, header or field | `default` and `*` are accepted. Other values are rejected, so that tenants never share data by accident. |
    | `peer` in the catalog | Empty result. |
    | `sg`, `merge-central-config`, `local-only` | No effect. |
    | `leader` | Only turns off `discovery_max_stale`, as `consistent`, `stale`, `max_stale` and `cached` do. |
    | near miss of an absent field (`Chek`, `TLL`) | 400, with the likely name. |
    | request of a foreign web page, or with a foreign `Host` on loopback or from a browser | 403; see `http_config.allowed_hosts`. |
    | other unknown field in a registration | Ignored. A field of the wrong type is rejected, because Go's client could not read it back. |
    | unknown field in a catalog deregistration | 400, because ignoring a misspelled `ServiceID` would remove the whole node. |
    | unprintable character in the path | 400, as in Consul, unless the request removes something or has `?unprintable`. |
    | unescaped quotes or angle brackets in the URL | Accepted in a connection's first request only, which covers `curl`. |

    These names in `Host` are not foreign: IP addresses, names without a dot, the host name, the node name, this machine's
    names in `/etc/hosts`, and names in the agent's DNS domains or in `consul`, `localhost`, `localdomain`, `internal`,
    `home.arpa`, `crc.testing`, `svc` and `cluster.local`. Except on loopback, neither are names in `local`. A request counts
    as a browser's if it has `Origin`, or a browser's `Accept-Language` or `User-Agent`. A standby cannot validate
    tokens, so it accepts a foreign name only from `allowed_hosts`.

    ## Small differences from Consul

    `differences.md` in the manual has the important ones.

    | Subject | In curia |
    |---|---|
    | Port outside 0 to 65535 | Refused. The catalog's routes refuse only a negative one. |
    | Node metadata `consul-version` | If nothing else about its node has changed, an agent writes it at a random time in the hour after its start. It is absent beside 63 pairs of `node_meta`. |
    | Service without a port | Shows `"Port":0`; Consul omits the field. |
    | Token listing with several filters | Returns the tokens that match all of them; Consul refuses the request. |
    | Gauges in the JSON of `/v1/agent/metrics` | Have the host name only if a sink is configured, as in Consul 1.16. |
    | `ContentHash` of an agent service | Has a different value for the same content. |
    | Prepared queries | Templates substitute names and regular expression groups, without HIL arithmetic or conditionals. A query that could never execute, such as one that names a peer, is rejected when stored. |
    | Config entries | Field names and types are validated, and served in Consul's spelling. Values and relations between entries are not validated. Unknown fields are rejected, except in native writes and in kinds that Consul still extends, where `config write` refuses misspellings. |
    | `filter` syntax | Spaces are optional where unambiguous, and strings may contain `\"`. `matches` is false for a missing map key; in Consul 1.21 it is true. |
    | Regular expressions | Those of a filter share 1 MiB when compiled, and one has at most half, which suffices for `.{1,1000}`. A binding rule may also have the syntax of Rust's `regex`, such as `(?x)`. |
    | Connect query without `service:read` on the name | Returns an empty list. Consul's `/v1/health/connect` answers 403. |
    | Writing a `service-resolver`, `service-router` or `service-splitter` | Needs no `service:read` on the services that it refers to. |
    | Reading a `jwt-provider` or `sameness-group` | Needs `mesh:read`. Consul also shows the first to a token that may write any service, and the second to all. |
    | Registering a service | Needs no permission on the node if the node's data is repeated unchanged. |
    | Deregistering from the agent | The agent needs no token of its own to update the catalog. |
    | Member tag `nonvoter` | Set on every non-voter; in Consul only on read replicas. |
    | Client agents among the members | Have port 0 and the server's version. Those that have left are omitted. |
    | `Coord` of `/v1/agent/self` | Is always the origin. |
    | `stale` archive, tokens or prepared queries with `acl:write` | The leader must confirm the token, unless `curia` runs on the server. |
    | `Ports` of a service without `Port` | Its default entry, or else the first, becomes the port, with a warning. So it does in files and archives. |
    | Response to a write | Has `X-Consul-Index`. |
    | Index of a listing after a recursive delete | Does not decrease. |
    | End of the text of a 413 | Names the configuration key instead of a link. |
    | gzip | Not on loopback or a Unix socket, for a body that looks random, or for a streamed response, such as a listing above 256 KiB, or above 32 KiB through a client agent. |
    | Session ID that is not a UUID | `info` does not find it. `renew` and `destroy` answer 500 `UUID must be 36 characters`. |

    ## Limits of single routes

    `limits.md` in the manual has the general ones.

    | Item | Limit |
    |---|---|
    | Values in a JSON body, if its token may write nothing | 4,096, plus 64 per operation of a transaction |
    | Encoded query on records | 64 KiB |
    | `filter` expression | 16 KiB, 64 levels, 8 regular expressions |
    | Result of a transaction with catalog operations, or of a failover to another datacenter | 16 MiB |
    | Result of a prepared query, after `?limit` | 32 MiB |
    | Page of a key's history | 1,000 changes, 256 KiB of values |
    | ID or name in the catalog | 2 KiB |
    | Response of a gRPC check | 4 KiB |
    | Response headers of an HTTP check | 4,096, 10 MiB in total |
    | Names, tags and tokens that the checks of one registration repeat | 8 MiB |
    | Prepared query | name 1,024 bytes, regular expression 4 KiB |
    | User event | name 512 bytes, payload 8 KiB |
    | Name of a role | 256 bytes |
    | Login request | 64 KiB, with a JWT of 32 KiB and 4 KiB of `Meta` |
    | Logins per executor | 1,000 per second; 1,024 in progress, of which 512 may wait for one key server |
    | Keys of an auth method | 128; the key server's response has at most 512 KiB |
    | Binding rules of an auth method | 1,024; a name that a rule binds has at most 256 bytes |
    | Folders in a usage | 1,000, 512 KiB of names |

    ## Reads

    A read is linearizable by default, if the servers' clock rates differ by less than 20 %. The parameters
    `consistent`, `stale` and `max_stale` choose another mode.

    A read with the parameter `index` is a *blocking query*. To follow a result, pass each response's `X-Consul-Index`
    as the next `index`, also after a 404. The response comes when the result changes or `wait` ends, and may be
    unchanged. If the index goes down, start again without one.

    ## Access control

    With ACLs enabled, a request has the permissions of its token. Without a token it uses the agent's default token,
    or else the anonymous one. Each operation states its rule: `key:write` on `app/a` is granted by a policy such as
    `key_prefix "app/" { policy = "write" }`, and `write` includes `read`. A denied request gets 403. A *filtered*
    result omits what the token may not read. With ACLs disabled, everything is allowed, and `/v1/acl/` answers 401.

    ## Headers of any response

    | Header | Meaning |
    |---|---|
    | `X-Consul-Results-Filtered-By-ACLs` | `true` if ACLs may have hidden a part of the result. |
    | `X-Consul-Default-ACL-Policy` | `allow` or `deny`: what applies where a token has no rule. |
    | `X-Consul-Effective-Consistency` | The mode of some reads: `leader`, `consistent` or `stale`. |
    | `X-Consul-Query-Backend` | Always `blocking-query`. |
    | `X-Curia-Warning` | A problem that did not fail the request. It can be repeated. |
    | `X-Curia-Error` | With most errors: a code for the cause, such as `permission-denied` or `no-leader`. `http-api.md` in the manual lists them. |
    | `X-Curia-Error-Line` | With an error in a policy's rules: its line. |
    | `X-Curia-Outcome` | `rejected` with status 500, if the write of an ACL object was refused and so not applied. |

    ## Errors

    Any operation can fail with these statuses and a message as `text/plain`. An operation lists only the statuses that
    have a meaning of their own there. Messages have no schema, so that a generated client does not return one as a result.

    | Status | Cause | Was a write applied? |
    |---|---|---|
    | 400, 405 | The request is invalid. | no |
    | 403 | The token is unknown or lacks a permission, or the agent's `http_config` blocks the request. | no |
    | 413, 414, 431 | The body, the key or the headers are too large. | no |
    | 429, 503 | Overload, a rate limit, or a closing connection. Retry later. | no |
    | 500 | There is no leader, or it was lost. Some invalid requests get 500 too. | **maybe**, even after a later read: use `cas` |
    | 501 | curia, or the leader's version, lacks the feature. | no |
    | 507 | The disk or the memory is full. | no |

    A write may also have been applied if the connection breaks. `guarantees.md` in the manual has the exact guarantees.

    ## Generated clients

    - Where a parameter such as `raw`, `watch` or `format` replaces JSON with text or a stream, use plain HTTP.
    - A client of openapi-python-client returns `None` for an error message. It returns a refusal in JSON, such as a
      failed transaction, as an object: read its fields.
    - For Go, give OpenAPI Generator `--type-mappings integer+uint64=uint64`, or `Flags` gets only 32 bits.
    - OpenAPI Generator's Python client needs `body=b""` to write an empty value.
servers:
  - url: http://127.0.0.1:8500
    description: The default address of the local agent.
security:
  - Bearer: []
  - TokenHeader: []
  - {}

tags:
  - name: KV
    description: Keys with values of any bytes. The keyspace is flat and sorted; by convention, `/` separates folders.
  - name: Sessions
    description: >-
      To take a lock, create a session, write a key with `acquire`, and renew the session within each TTL. When the
      session ends, its keys are unlocked or deleted.
  - name: Catalog
    description: The cluster's nodes and service instances. To find the instances that work, see Health.
  - name: Health
    description: >-
      The catalog with the results of its checks. Each agent's node has the check `serfHealth`, which is critical while
      the agent is silent.
  - name: Agent services
    description: >-
      The instances and checks of the agent's own node. The agent runs the checks, copies both to the catalog, and keeps
      them across restarts. It acknowledges a registration once that is on disk and it has tried to write it to the
      catalog. It retries failures, and compares all registrations with the catalog every 60 to 90 s. A power failure may
      lose a check's last status.
  - {name: Agent, description: The process that receives the request.}
  - {name: Monitoring, description: The condition and the load of the cluster.}
  - name: Membership
    description: >-
      The agents of the cluster. *Autopilot* is the leader's task that gives stable servers a vote and removes dead
      ones.
  - {name: Snapshots, description: 'Backups of all data of a datacenter, including the secrets of tokens.'}
  - name: Tokens
    description: >-
      A token is a secret with permissions, which come from its policies, roles and identities. Its accessor ID names it
      without revealing the secret.
  - name: Policies
    description: >-
      A policy is a named set of rules, and a role is a named set of policies. A template makes the rules for a common
      task.
  - name: Login
    description: >-
      An auth method verifies JSON Web Tokens (JWTs), and its binding rules turn their claims into permissions.
  - {name: Replication, description: A secondary datacenter copies ACL objects and config entries from the primary one.}
  - name: Prepared queries
    description: >-
      Stored searches for a service's healthy instances, which can fail over to other datacenters. DNS serves them too.
  - name: User events
    description: Short messages to all agents. They are sent once and not stored, so a disconnected agent misses them.
  - name: Config entries
    description: >-
      Settings for the proxies of Consul's service mesh. curia has no mesh, and only stores and serves them. Writing
      `service-defaults`, `service-resolver`, `service-router` or `service-splitter` needs `service:write` on the
      entry's name, and `service-intentions` needs write access to that service's intentions. The other kinds need
      `mesh:write` or `operator:write`.
  - name: Coordinates
    description: >-
      Positions of nodes whose distances estimate round-trip times. curia computes none, and uses the stored ones for
      `near`.
  - name: Migration
    description: >-
      The steps by which `curia migrate` moves a fleet from Consul; use that command. A *standby* is a client agent that
      passes requests to Consul until an *attempt* switches it to curia.

paths:
  # -------------------------------- KV
  /v1/kv/{key}:
    parameters:
      - name: key
        in: path
        required: true
        schema: {type: string}
        description: The key, of at most 8 KiB. With `recurse`, `keys`, `count`, `watch` or `append` it is a prefix.
    get:
      summary: Read, list or watch keys
      operationId: getKey
      tags: [KV]
      description: |-
        Returns a list with the key's entry. `raw`, `recurse`, `keys`, `count` and `watch` choose another result.
        Bounds are whole keys in byte order, clamped to the prefix. With `separator` they apply to the names.

        ACL: `key:read` on the key. A listing or watch is filtered by it, and with the setting `enable_key_list_policy`
        needs `key:list` on the prefix.
      parameters:
        - {name: raw, in: query, schema: {type: boolean}, description: Return only the value's bytes.}
        - name: recurse
          in: query
          schema: {type: boolean}
          description: Return the entries of all keys with this prefix.
        - name: whole
          in: query
          schema: {type: boolean}
          description: 'With `recurse`: the response has `X-Curia-Whole-Prefix: true` if the token may read the whole prefix.'
        - {name: keys, in: query, schema: {type: boolean}, description: Return the names of all keys with this prefix.}
        - name: separator
          in: query
          schema: {type: string}
          description: 'With `keys`: cut each name after the first separator beyond the prefix. `/` lists one folder.'
        - name: limit
          in: query
          x-curia-only: true
          schema: {type: integer, format: int64}
          description: >-
            With `recurse` or `keys`: return a page of at most so many entries or 1 MiB. Each page is a separate read.
        - name: start-after
          in: query
          x-curia-only: true
          schema: {type: string}
          description: Begin the page after this key, in the listing's order.
        - {name: start, in: query, x-curia-only: true, schema: {type: string}, description: Omit the keys below this one.}
        - {name: end, in: query, x-curia-only: true, schema: {type: string}, description: Omit this key and all above it.}
        - {name: reverse, in: query, x-curia-only: true, schema: {type: boolean}, description: List in descending order.}
        - name: count
          in: query
          x-curia-only: true
          schema: {type: boolean}
          description: Return the number of readable keys with this prefix, within `start` and `end`.
        - name: watch
          in: query
          x-curia-only: true
          schema: {type: boolean}
          description: >-
            Stream the entries with this prefix, and then each change in order. With `index`, only the changes after it.
        - name: exact
          in: query
          x-curia-only: true
          schema: {type: boolean}
          description: 'With `watch`: only this key, which needs `key:read`.'
        - name: Last-Event-ID
          in: header
          x-curia-only: true
          schema: {type: string}
          description: Resume a watch of the same keys after the event with this ID, on any server.
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The entries or names, sorted by key; a number with `count`; the value with `raw`; a stream with `watch`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
            X-Curia-Next: {$ref: '#/components/headers/X-Curia-Next'}
            X-Curia-Marks-Last: {schema: {type: boolean}, description: 'Of a watch: it has `Last`, and obeys `exact`.'}
            X-Curia-Range: {$ref: '#/components/headers/X-Curia-Range'}
            X-Curia-Nothing-Readable: {$ref: '#/components/headers/X-Curia-Nothing-Readable'}
          content:
            application/json:
              schema:
                anyOf:
                  - {type: array, items: {$ref: '#/components/schemas/KeyEntry'}}
                  - {type: array, items: {type: string}}
                  - {type: integer, format: int64}
            text/plain: {schema: {type: string, format: binary}}
            text/event-stream: {schema: {$ref: '#/components/schemas/WatchStream'}}
        '404':
          description: The key does not exist, or the prefix has no readable key.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
            X-Curia-Range: {$ref: '#/components/headers/X-Curia-Range'}
            X-Curia-Nothing-Readable: {$ref: '#/components/headers/X-Curia-Nothing-Readable'}
    put:
      summary: Write, lock or unlock a key
      operationId: putKey
      tags: [KV]
      description: |-
        Replaces the value and the flags, and removes a TTL. `cas`, `acquire` and `release` exclude each other. Locks are
        advisory: a write without `acquire` changes a locked key too. To write many keys, use `/v1/txn`.

        ACL: `key:write` on the key.
      parameters:
        - name: flags
          in: query
          schema: {type: integer, format: uint64}
          description: A number to store with the value. The default is 0.
        - name: acquire
          in: query
          schema: {type: string}
          description: >-
            Write and lock the key for the session with this ID, unless another holds it or a lock-delay runs.
            A session that has ended can give 500 `invalid session`; create a new one.
        - name: release
          in: query
          schema: {type: string}
          description: Write and unlock the key, if the session with this ID holds it.
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      requestBody:
        description: The value, by default of at most 512 KiB.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: '`true`, or `false` if `cas`, `acquire` or `release` failed and nothing was changed.'
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Curia-Modify-Index: {$ref: '#/components/headers/X-Curia-Modify-Index'}
          content: {application/json: {schema: {type: boolean}}}
    post:
      summary: Set a TTL, add to a counter, or append a key
      operationId: postKey
      tags: [KV]
      x-curia-only: true
      description: |-
        `add`, `append`, `expire`, `ttl` or `keep-ttl` chooses the write. A parameter that does not apply to it gets 400.
        Do not repeat `add` or `append` after an unknown outcome.

        ACL: `key:write` on the key; with `append`, on everything under the prefix.
      parameters:
        - name: ttl
          in: query
          schema: {type: string}
          description: >-
            Write the value, and delete the key after this duration, from `1s` to `365d`. Also with `append`, and with
            `add`, where 0 removes the TTL.
        - {name: keep-ttl, in: query, schema: {type: boolean}, description: 'Write the value, and keep the TTL.'}
        - name: expire
          in: query
          schema: {type: string}
          description: Set or restart the TTL, or remove it with 0. This changes no index, and takes no body.
        - name: add
          in: query
          schema: {type: integer, format: int64}
          description: Add this number to the decimal value, or to 0 if the key is missing. This takes no body.
        - {name: min, in: query, schema: {type: integer, format: int64}, description: 'With `add`: the least sum.'}
        - {name: max, in: query, schema: {type: integer, format: int64}, description: 'With `add`: the greatest sum.'}
        - name: append
          in: query
          schema: {type: boolean}
          description: Write the value to a new key, which is the prefix and 24 digits that sort in commit order.
        - name: flags
          in: query
          schema: {type: integer, format: uint64}
          description: A number to store with the value; not with `add` or `expire`.
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      requestBody:
        description: The value.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: The sum with `add`, and the new key with `append`. Otherwise `true`, or `false` if `cas` failed.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Curia-Modify-Index: {$ref: '#/components/headers/X-Curia-Modify-Index'}
          content:
            application/json: {schema: {anyOf: [{type: boolean}, {type: integer, format: int64}, {type: string}]}}
        '404':
          description: The key of `expire` does not exist.
          content: {text/plain: {}}
        '409':
          description: The value is not a number, the sum is out of bounds, or a locked key would get a TTL.
          content: {text/plain: {}}
    delete:
      summary: Delete a key or a prefix
      operationId: deleteKey
      tags: [KV]
      description: |-
        Succeeds also if there is no such key.

        ACL: `key:write` on the key; with `recurse`, on everything under the prefix.
      parameters:
        - name: recurse
          in: query
          schema: {type: boolean}
          description: Delete all keys with this prefix. An empty prefix deletes every key. Excludes `cas`.
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/txn:
    put:
      summary: Apply several operations atomically
      operationId: runTransaction
      tags: [KV]
      description: |-
        Applies all operations in order, or none. By default a transaction has at most 128 operations and 512 KiB. The
        read modes apply if it only reads. In a cluster with several shards, it must stay within one.

        ACL: `key:write`, `node:write` or `service:write` on what each operation changes, and read access to what it
        checks, except that `check-not-exists` needs write access, and `append` needs it on the whole prefix. A denied
        operation gives 409. Results are filtered. A `get` needs `key:read` if the transaction writes.
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: array, items: {$ref: '#/components/schemas/TxnOperation'}}
            example: [{KV: {Verb: cas, Key: app/a, Value: MQ==, Index: 0}}, {KV: {Verb: delete, Key: app/b}}]
      responses:
        '200':
          description: All operations succeeded.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/TxnOutcome'}}}
        '409':
          description: Nothing was changed. `Errors` has the causes.
          headers:
            X-Curia-Txn-Errors:
              schema: {type: string}
              description: The positions and codes of the first 128 failed operations, as in `0=conflict, 2=permission-denied`.
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/TxnOutcome'}}}

  /v1/operator/kv/history:
    get:
      summary: List the recent changes of a key
      operationId: getKeyHistory
      tags: [KV]
      x-curia-only: true
      description: |-
        The history is in the server's memory, and the setting `limits.watch_history_bytes` limits it.

        ACL: `key:read` on the key.
      parameters:
        - {name: key, in: query, required: true, schema: {type: string}, description: The key.}
        - name: limit
          in: query
          schema: {type: integer, format: int64}
          description: The most changes, from 1 to 1,000. The default is 100.
        - {name: from, in: query, schema: {type: string}, description: The `Next` of the previous page.}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The history, also of a key that does not exist.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyHistory'}}}

  /v1/operator/kv/usage:
    get:
      summary: Count the keys and memory of a prefix
      operationId: getKeyUsage
      tags: [KV]
      x-curia-only: true
      description: |-
        Each shard is counted at one point in time, or at several for a token with hundreds of rules under the prefix.
        `X-Consul-Results-Filtered-By-ACLs` is set if the token's rules hide a part of the prefix, even an empty one.

        ACL: filtered by `key:read`. With the setting `enable_key_list_policy`, `key:list` on the prefix.
      parameters:
        - {name: prefix, in: query, schema: {type: string}, description: The prefix. The default is all keys.}
        - name: limit
          in: query
          schema: {type: integer, format: int64}
          description: The most folders, by default and at most 1,000. With 0 there are only the totals.
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The totals, and those of each folder at the next level.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/KeyUsage'}}}

  # -------------------------------- Sessions
  /v1/session/create:
    put:
      summary: Create a session
      operationId: createSession
      tags: [Sessions]
      description: 'ACL: `session:write` on its node.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        content:
          application/json: {schema: {$ref: '#/components/schemas/SessionRequest'}, example: {Name: deploy, TTL: 15s}}
      responses:
        '200': {$ref: '#/components/responses/Created'}

  /v1/session/renew/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The session's ID.}
    put:
      summary: Restart a session's TTL
      operationId: renewSession
      tags: [Sessions]
      description: 'ACL: `session:write` on its node.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: A list with the session.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}}
        '404':
          description: The session has ended, and its locks are lost.
          content: {text/plain: {}}

  /v1/session/destroy/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The session's ID.}
    put:
      summary: End a session
      operationId: destroySession
      tags: [Sessions]
      description: |-
        Succeeds also if it has ended already. Release its keys first to avoid the lock-delay.

        ACL: `session:write` on its node.
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/session/info/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The session's ID.}
    get:
      summary: Read a session
      operationId: getSession
      tags: [Sessions]
      description: 'ACL: filtered by `session:read` on its node.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Sessions'}

  /v1/session/list:
    get:
      summary: List all sessions
      operationId: listSessions
      tags: [Sessions]
      description: 'ACL: filtered by `session:read` on their nodes.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Sessions'}

  /v1/session/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The node's name.}
    get:
      summary: List the sessions of a node
      operationId: listNodeSessions
      tags: [Sessions]
      description: 'ACL: filtered by `session:read` on the node.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Sessions'}

  /v1/session/ended:
    get:
      summary: Find out why sessions ended
      operationId: listEndedSessions
      tags: [Sessions]
      x-curia-only: true
      description: |-
        Asks all servers, which keep recent ends in memory. It needs no leader. ACLs filter the result after the newest
        100 are selected. With several shards, a session whose record in shard 0 is lost has no `Node`, and needs
        `session:read` for all nodes.

        ACL: filtered by `session:read` on their nodes, and their keys by `key:read`, which the parameter `key` needs
        too.
      parameters:
        - {name: session, in: query, schema: {type: string}, description: Only the session with this ID.}
        - {name: key, in: query, schema: {type: string}, description: Only sessions that held exactly this key.}
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The recorded ends.
          content: {application/json: {schema: {$ref: '#/components/schemas/EndedSessions'}}}

  # -------------------------------- Catalog
  /v1/catalog/register:
    put:
      summary: Register a node, with an instance and checks
      operationId: registerInCatalog
      tags: [Catalog]
      description: |-
        For machines without an agent: nothing runs these checks. On a machine with one, use
        `/v1/agent/service/register`, because an agent removes what it does not know from its node.

        Here and in transactions, a check may have any status of up to 64 bytes, such as `unknown`. Only `critical` ends
        sessions. DNS and prepared queries serve only `passing` and `warning`, and `?passing` only `passing`.

        ACL: `node:write` to change the node or its own checks; `service:write` for an instance or its checks.
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/CatalogRegistration'}
            example: {Node: db-1, Address: 10.0.0.5, Service: {Service: db, Port: 5432}}
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/catalog/deregister:
    put:
      summary: Remove a node, an instance or a check
      operationId: deregisterFromCatalog
      tags: [Catalog]
      description: 'ACL: `node:write` on the node. For an instance or its check, `service:write` is enough.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CatalogDeregistration'}}}
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/catalog/datacenters:
    get:
      summary: List the datacenters
      operationId: listDatacenters
      tags: [Catalog]
      description: 'ACL: none.'
      responses:
        '200':
          description: Their names, the agent's own first.
          content: {application/json: {schema: {type: array, items: {type: string}}}}

  /v1/catalog/nodes:
    get:
      summary: List the nodes
      operationId: listNodes
      tags: [Catalog]
      description: 'ACL: filtered by `node:read`.'
      parameters:
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The nodes.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Node'}}}}

  /v1/catalog/services:
    get:
      summary: List the services
      operationId: listServices
      tags: [Catalog]
      description: 'ACL: filtered by `service:read`.'
      parameters:
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The tags of all its instances, by the name of each service.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
            X-Cache: {$ref: '#/components/headers/X-Cache'}
            Age: {$ref: '#/components/headers/Age'}
          content:
            application/json: {schema: {type: object, additionalProperties: {type: array, items: {type: string}}}}

  /v1/catalog/service/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: List a service's instances, whatever their health
      operationId: listInstances
      tags: [Catalog]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/CatalogInstances'}

  /v1/catalog/connect/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: List a service's mesh endpoints
      operationId: listMeshInstances
      tags: [Catalog]
      description: |-
        These are its proxies, and its instances with `Connect.Native`.

        ACL: filtered by `node:read` and `service:read`.
      parameters:
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/CatalogInstances'}

  /v1/catalog/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The node's name.}
    get:
      summary: Read a node, with its instances by ID
      operationId: getNode
      tags: [Catalog]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The node, or `null` if there is none.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/json: {schema: {oneOf: [{$ref: '#/components/schemas/NodeServiceMap'}, {type: 'null'}]}}

  /v1/catalog/node-services/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The node's name.}
    get:
      summary: Read a node, with its instances as a list
      operationId: getNodeServices
      tags: [Catalog]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The node. `Node` is `null` if there is none.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/NodeServiceList'}}}

  /v1/internal/ui/services:
    get:
      summary: Count the instances and checks of each service
      operationId: summarizeServices
      tags: [Catalog]
      description: |-
        Consul's format, without the fields for the mesh. An instance without checks counts as passing, and a status
        other than `passing` and `warning` as critical. Unlike in Consul, a node's check counts once for all its instances.

        ACL: filtered by `node:read` and `service:read`.
      parameters:
        - {name: brief, in: query, x-curia-only: true, schema: {type: boolean}, description: Leave out `Nodes`.}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: A summary of each service.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/ServiceSummary'}}}}

  /v1/internal/ui/nodes:
    get:
      summary: List all nodes with their instances and checks
      operationId: summarizeNodes
      tags: [Catalog]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - name: brief
          in: query
          x-curia-only: true
          schema: {type: boolean}
          description: Return the totals in place of `Services` and `Checks`.
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: A summary of each node.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/NodeSummary'}}}}

  # -------------------------------- Health
  /v1/health/service/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: List a service's instances with their checks
      operationId: getServiceHealth
      tags: [Health]
      description: |-
        To discover a service, pass `passing`, and connect to `Service.Port` at `Service.Address`, or at `Node.Address`
        if that is empty.

        ACL: filtered by `node:read` and `service:read`.
      parameters:
        - $ref: '#/components/parameters/passing'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/InstanceHealths'}

  /v1/health/connect/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: List a service's mesh endpoints with their checks
      operationId: getMeshHealth
      tags: [Health]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/passing'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/InstanceHealths'}

  /v1/health/checks/{service}:
    parameters:
      - {name: service, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: List the checks of a service
      operationId: listServiceChecks
      tags: [Health]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Checks'}

  /v1/health/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The node's name.}
    get:
      summary: List the checks of a node and its instances
      operationId: listNodeChecks
      tags: [Health]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Checks'}

  /v1/health/state/{state}:
    parameters:
      - name: state
        in: path
        required: true
        schema: {type: string}
        description: A status, such as `passing`, `warning` or `critical`; or `any`.
    get:
      summary: List the checks with a status
      operationId: listChecksInState
      tags: [Health]
      description: 'ACL: filtered by `node:read` and `service:read`.'
      parameters:
        - $ref: '#/components/parameters/node-meta'
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Checks'}

  # -------------------------------- Agent services
  /v1/agent/service/register:
    put:
      summary: Register or replace an instance
      operationId: registerService
      tags: [Agent services]
      description: 'ACL: `service:write` on the service, and on one that it replaces or is a proxy for.'
      parameters:
        - name: replace-existing-checks
          in: query
          schema: {type: boolean}
          description: Remove the instance's checks that the body lacks.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ServiceDefinition'}
            example: {Name: web, Port: 8080, Check: {HTTP: 'http://127.0.0.1:8080/health', Interval: 10s}}
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/agent/service/deregister/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The instance's ID.}
    put:
      summary: Remove an instance with its checks
      operationId: deregisterService
      tags: [Agent services]
      description: 'ACL: `service:write` on the service.'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/service/maintenance/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The instance's ID.}
    put:
      summary: Take an instance out of service, or put it back
      operationId: setServiceMaintenance
      tags: [Agent services]
      description: |-
        Maintenance adds a critical check.

        ACL: `service:write` on the service.
      parameters:
        - $ref: '#/components/parameters/enable'
        - $ref: '#/components/parameters/reason'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/service/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The instance's ID.}
    get:
      summary: Read an instance
      operationId: getAgentService
      tags: [Agent services]
      description: 'ACL: `service:read` on the service.'
      parameters:
        - name: hash
          in: query
          schema: {type: string}
          description: Wait until the instance's `ContentHash` differs from this one.
        - $ref: '#/components/parameters/wait'
      responses:
        '200':
          description: The instance.
          headers:
            X-Consul-ContentHash: {$ref: '#/components/headers/X-Consul-ContentHash'}
          content: {application/json: {schema: {$ref: '#/components/schemas/AgentService'}}}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/services:
    get:
      summary: List the agent's instances
      operationId: listAgentServices
      tags: [Agent services]
      description: 'ACL: filtered by `service:read`.'
      parameters:
        - $ref: '#/components/parameters/filter'
      responses:
        '200':
          description: The instances by ID.
          content:
            application/json:
              schema: {type: object, additionalProperties: {$ref: '#/components/schemas/AgentService'}}

  /v1/agent/health/service/id/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The instance's ID.}
    get:
      summary: Report an instance's health as a status code
      operationId: getAgentInstanceHealth
      tags: [Agent services]
      description: 'ACL: `service:read` on the service.'
      parameters:
        - name: format
          in: query
          schema: {type: string, enum: [text]}
          description: Return only the status, as text.
      responses:
        '200': {$ref: '#/components/responses/LocalHealth'}
        '404': {$ref: '#/components/responses/LocalHealth'}
        '429': {$ref: '#/components/responses/LocalHealth'}
        '503': {$ref: '#/components/responses/LocalHealth'}

  /v1/agent/health/service/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The service's name.}
    get:
      summary: Report the worst health of a service's local instances as a status code
      operationId: getAgentServiceHealth
      tags: [Agent services]
      description: 'ACL: `service:read` on the service.'
      parameters:
        - name: format
          in: query
          schema: {type: string, enum: [text]}
          description: Return only the status, as text.
      responses:
        '200': {$ref: '#/components/responses/LocalHealths'}
        '404': {$ref: '#/components/responses/LocalHealths'}
        '429': {$ref: '#/components/responses/LocalHealths'}
        '503': {$ref: '#/components/responses/LocalHealths'}

  /v1/agent/check/register:
    put:
      summary: Register or replace a check
      operationId: registerCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/CheckDefinition'}, example: {Name: backup, TTL: 25h}}
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404':
          description: The agent has no instance with this `ServiceID`.
          content: {text/plain: {}}

  /v1/agent/check/deregister/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The check's ID.}
    put:
      summary: Remove a check
      operationId: deregisterCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/check/update/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The check's ID.}
    put:
      summary: Set the status of a TTL check, and restart its TTL
      operationId: updateCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CheckUpdate'}}}
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/check/pass/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The check's ID.}
    put:
      summary: Set a TTL check to passing
      operationId: passCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      parameters:
        - $ref: '#/components/parameters/note'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/check/warn/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The check's ID.}
    put:
      summary: Set a TTL check to warning
      operationId: warnCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      parameters:
        - $ref: '#/components/parameters/note'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/check/fail/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The check's ID.}
    put:
      summary: Set a TTL check to critical
      operationId: failCheck
      tags: [Agent services]
      description: 'ACL: `service:write` on its service, or `node:write` for a check of the node.'
      parameters:
        - $ref: '#/components/parameters/note'
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/checks:
    get:
      summary: List the agent's checks
      operationId: listAgentChecks
      tags: [Agent services]
      description: 'ACL: filtered by `service:read`, or by `node:read` for a check of the node.'
      parameters:
        - $ref: '#/components/parameters/filter'
      responses:
        '200':
          description: The checks by ID. Their indexes are 0.
          content:
            application/json: {schema: {type: object, additionalProperties: {$ref: '#/components/schemas/Check'}}}

  /v1/agent/maintenance:
    put:
      summary: Take the node out of service, or put it back
      operationId: setNodeMaintenance
      tags: [Agent services]
      description: |-
        Maintenance adds a critical check.

        ACL: `node:write` on the agent's node.
      parameters:
        - $ref: '#/components/parameters/enable'
        - $ref: '#/components/parameters/reason'
      responses:
        '200': {$ref: '#/components/responses/Done'}

  # -------------------------------- Agent
  /v1/agent/self:
    get:
      summary: Read the agent's identity, settings and statistics
      operationId: getAgent
      tags: [Agent]
      description: "ACL: `agent:read` on the agent's node."
      responses:
        '200': {description: The agent., content: {application/json: {schema: {$ref: '#/components/schemas/Agent'}}}}

  /v1/agent/ready:
    get:
      summary: Ask whether the agent is ready
      operationId: getReadiness
      tags: [Agent]
      x-curia-only: true
      description: |-
        A readiness probe. A server is ready when it has caught up, and either votes in every shard or is kept as a
        non-voter by autopilot. A client agent is ready when a server that has a leader has admitted it.

        Autopilot keeps a non-voter as a read replica, as the spare server of a redundancy zone, in an upgrade migration,
        for lack of memory, or because the cluster has the most voters that it can. A server that only awaits its promotion
        is not ready. Neither is a spare while a voter that it would replace is silent.

        ACL: none.
      responses:
        '200':
          description: The agent is ready.
          content: {application/json: {schema: {$ref: '#/components/schemas/Readiness'}}}
        '503':
          description: The agent is not ready. A text means overload instead.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Readiness'}}
            text/plain: {}

  /v1/agent/version:
    get:
      summary: Read the agent's version
      operationId: getVersion
      tags: [Agent]
      description: 'ACL: none.'
      responses:
        '200':
          description: The version.
          content: {application/json: {schema: {$ref: '#/components/schemas/Version'}}}

  /v1/agent/host:
    get:
      summary: Describe the agent's machine
      operationId: getHost
      tags: [Agent]
      description: 'ACL: `operator:read`.'
      responses:
        '200': {description: The machine., content: {application/json: {schema: {$ref: '#/components/schemas/Host'}}}}

  /v1/agent/metrics:
    get:
      summary: Read the agent's metrics
      operationId: getMetrics
      tags: [Agent]
      description: "ACL: `agent:read` on the agent's node."
      parameters:
        - name: format
          in: query
          schema: {type: string, enum: [prometheus]}
          description: Return Prometheus's text format.
      responses:
        '200':
          description: The metrics.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Metrics'}}
            text/plain: {schema: {type: string}}
        '415':
          description: Prometheus's format needs the setting `telemetry.prometheus_retention_time`.
          content: {text/plain: {}}

  /v1/agent/metrics/stream:
    get:
      summary: Stream the agent's metrics
      operationId: streamMetrics
      tags: [Agent]
      description: "ACL: `agent:read` on the agent's node."
      responses:
        '200':
          description: An endless stream, with one such document on each line.
          content: {application/json: {schema: {$ref: '#/components/schemas/Metrics'}}}

  /v1/agent/monitor:
    get:
      summary: Stream the agent's log
      operationId: streamLog
      tags: [Agent]
      description: "ACL: `agent:read` on the agent's node."
      parameters:
        - name: loglevel
          in: query
          schema: {type: string, enum: [trace, debug, info, warn, error]}
          description: The lowest level. The default is `info`.
        - {name: logjson, in: query, schema: {type: boolean}, description: Send each line as a JSON object.}
      responses:
        '200':
          description: An endless stream of new lines. A slow reader misses some.
          content:
            text/plain: {schema: {type: string}}
            application/json: {schema: {type: object, additionalProperties: true}}

  /v1/agent/reload:
    put:
      summary: Reload the configuration files
      operationId: reloadAgent
      tags: [Agent]
      description: |-
        `X-Curia-Warning` names the changed settings that need a restart. If one belongs to `acl`, `tls`, `encrypt` or a
        listener, the agent applies the rest and answers 500.

        ACL: `agent:write` on the agent's node.
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/agent/token/{kind}:
    parameters:
      - name: kind
        in: path
        required: true
        schema: {type: string}
        description: '`default`, `agent`, `agent_recovery`, `replication`, `dns` or `config_file_service_registration`.'
    put:
      summary: Set one of the agent's own tokens
      operationId: setAgentToken
      tags: [Agent]
      description: "ACL: `agent:write` on the agent's node."
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AgentToken'}}}
      responses:
        '200': {$ref: '#/components/responses/Done'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/agent/connect/ca/roots:
    get:
      summary: Read the CA that signs the certificates of client agents
      operationId: getCertificateAuthority
      tags: [Agent]
      description: 'ACL: none.'
      responses:
        '200':
          description: The CA.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Authorities'}}}
        '501': {description: The setting `auto_encrypt` is off., content: {text/plain: {}}}

  /v1/native:
    get:
      summary: Switch the connection to the native protocol
      operationId: upgradeToNative
      tags: [Agent]
      x-curia-only: true
      description: |-
        Send `Connection: Upgrade` too. `native-protocol.md` in the manual describes the frames.

        ACL: none. Each request that follows is authorized.
      parameters:
        - name: Upgrade
          in: header
          required: true
          schema: {type: string, enum: [curia-native]}
          description: The protocol.
      responses:
        '101': {description: Frames follow.}
        '426': {description: The header `Upgrade` has not arrived., content: {text/plain: {}}}

  /:
    get:
      summary: Identify the agent
      operationId: getRoot
      tags: [Agent]
      description: 'ACL: none.'
      responses:
        '200': {description: The text `curia agent`., content: {text/plain: {schema: {type: string}}}}
        '302': {description: 'A browser is sent to the dashboard, if that is enabled.'}

  /ui/{file}:
    parameters:
      - name: file
        in: path
        required: true
        schema: {type: string}
        description: The file's path; empty for the page itself.
    get:
      summary: Read a file of the dashboard
      operationId: getDashboardFile
      tags: [Agent]
      description: 'ACL: none.'
      responses:
        '200':
          description: The file, with its own media type.
          content:
            '*/*': {schema: {type: string, format: binary}}
            application/octet-stream: {schema: {type: string, format: binary}}
        '304': {description: "`If-None-Match` has the file's `ETag`."}
        '404':
          description: There is no such file, or the dashboard is disabled.
          content: {text/plain: {}}

  # -------------------------------- Monitoring
  /v1/operator/status:
    get:
      summary: List the cluster's problems with their remedies
      operationId: getStatus
      tags: [Monitoring]
      x-curia-only: true
      description: |-
        Asks all servers, and needs no leader. A server that has met a newer cluster cannot check tokens, and its error has
        the header `X-Curia-Outdated`.

        ACL: `operator:read`. A client's `AccessorID` needs `acl:read`.
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The status, whatever its verdict.
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterStatus'}}}

  /v1/operator/events:
    get:
      summary: List recent elections, failures and other cluster events
      operationId: listClusterEvents
      tags: [Monitoring]
      x-curia-only: true
      description: |-
        It needs no leader. Of a transaction that deletes more than 32 prefixes, only the first 32 are recorded. If the
        outcome of a delete is unknown, its message says "may have been deleted".

        ACL: `operator:read`. Filtered by `node:read`, and by `key:read` on a deleted prefix. `AccessorID` needs
        `acl:read`.
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The events that the servers have in memory.
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterEvents'}}}

  /v1/operator/top:
    get:
      summary: List the clients that caused the most work in the last minute
      operationId: listHeaviestClients
      tags: [Monitoring]
      x-curia-only: true
      description: |-
        It needs no leader. `WorkMs` leaves out the time to apply writes. `SentBytes` and `Watchers` cover HTTP and DNS,
        and `ReceivedBytes` the bodies of HTTP and native requests. An HTTP transaction that only reads counts as a read.
        `Description` is cut after 256 characters.

        ACL: `operator:read`. `AccessorID` and `Description` need `acl:read`.
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The clients.
          content: {application/json: {schema: {$ref: '#/components/schemas/ClientLoads'}}}

  /v1/operator/servers:
    get:
      summary: Read each server's memory and disk space
      operationId: listServerResources
      tags: [Monitoring]
      x-curia-only: true
      description: 'ACL: `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The servers.
          content: {application/json: {schema: {$ref: '#/components/schemas/ServerList'}}}

  /v1/operator/clients:
    get:
      summary: List the client agents
      operationId: listClientAgents
      tags: [Monitoring]
      x-curia-only: true
      description: 'ACL: `operator:read`. Filtered by `node:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The client agents.
          content: {application/json: {schema: {$ref: '#/components/schemas/ClientAgents'}}}

  /v1/operator/raft/activity:
    get:
      summary: Read the commit rate and latency of the last five minutes
      operationId: getRaftActivity
      tags: [Monitoring]
      x-curia-only: true
      description: |-
        The points come from the leader, or else, after 500 ms, from the server that is asked. With `cluster` they come
        from all servers that answer within 1 s.

        ACL: `operator:read`.
      parameters:
        - name: after
          in: query
          schema: {type: integer, format: int64}
          description: Only points after this Unix time, in seconds.
        - name: cluster
          in: query
          schema: {type: boolean}
          description: 'Combine all servers: the sum of their commits, and the highest of each percentile.'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The activity.
          content: {application/json: {schema: {$ref: '#/components/schemas/RaftActivity'}}}

  /v1/operator/usage:
    get:
      summary: Count the nodes, services and instances
      operationId: getCatalogUsage
      tags: [Monitoring]
      description: 'ACL: `operator:read`.'
      parameters:
        - {name: global, in: query, schema: {type: boolean}, description: Include the other datacenters that answer.}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The counts.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/CatalogUsage'}}}

  # -------------------------------- Membership
  /v1/status/leader:
    get:
      summary: Read the leader's address
      operationId: getLeader
      tags: [Membership]
      description: 'ACL: none.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: '`IP:PORT` of its server port; empty if no leader is known.'
          headers:
            X-Curia-Affiliation: {schema: {type: string}, description: 'The cluster and its recovery epoch, by which a command with several addresses keeps to one cluster.'}
          content: {application/json: {schema: {type: string}}}

  /v1/status/peers:
    get:
      summary: List the servers' addresses
      operationId: listPeers
      tags: [Membership]
      description: 'ACL: none.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: '`IP:PORT` of each voter and non-voter.'
          content: {application/json: {schema: {type: array, items: {type: string}}}}

  /v1/agent/members:
    get:
      summary: List the servers and client agents
      operationId: listMembers
      tags: [Membership]
      description: 'ACL: filtered by `node:read`.'
      parameters:
        - {name: wan, in: query, schema: {type: boolean}, description: List the servers of all datacenters instead.}
        - $ref: '#/components/parameters/filter'
      responses:
        '200':
          description: The agents.
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Member'}}}}

  /v1/agent/join/{address}:
    parameters:
      - name: address
        in: path
        required: true
        schema: {type: string}
        description: '`HOST` or `HOST:PORT` of a server.'
    put:
      summary: Join this agent with a server's cluster
      operationId: joinCluster
      tags: [Membership]
      description: "ACL: `agent:write` on the agent's node."
      parameters:
        - name: wan
          in: query
          schema: {type: boolean}
          description: Connect this server's datacenter with that of the other server.
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/agent/leave:
    put:
      summary: Have this agent leave the cluster and stop
      operationId: leaveCluster
      tags: [Membership]
      description: "ACL: `agent:write` on the agent's node."
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/agent/force-leave/{node}:
    parameters:
      - name: node
        in: path
        required: true
        schema: {type: string}
        description: The node's name; `NAME.DATACENTER` for a server of another datacenter.
    put:
      summary: Remove an agent that has failed
      operationId: forceLeave
      tags: [Membership]
      description: |-
        An agent that is alive stays.

        ACL: `operator:write`.
      parameters:
        - {name: prune, in: query, schema: {type: boolean}, description: Also remove it from the list of members.}
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/operator/raft/configuration:
    get:
      summary: List the voters and non-voters
      operationId: getRaftConfiguration
      tags: [Membership]
      description: 'ACL: `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The servers.
          content: {application/json: {schema: {$ref: '#/components/schemas/RaftConfiguration'}}}

  /v1/operator/raft/peer:
    delete:
      summary: Remove a server
      operationId: removePeer
      tags: [Membership]
      description: |-
        Give either `id` or `address`. A refusal is a 500 with the reason. A wiped server shares its node ID with its old
        member until it votes. That ID then removes the old member, which autopilot's state lists as `ID-replaced-N`.

        ACL: `operator:write`.
      parameters:
        - {name: id, in: query, schema: {type: string}, description: The server's node ID.}
        - {name: address, in: query, schema: {type: string}, description: '`IP:PORT` of its server port.'}
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Done'}

  /v1/operator/raft/transfer-leader:
    post:
      summary: Make another voter the leader
      operationId: transferLeader
      tags: [Membership]
      description: 'ACL: `operator:write`.'
      parameters:
        - {name: id, in: query, schema: {type: string}, description: Its node ID. By default the leader chooses.}
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The leader has changed.
          content: {application/json: {schema: {$ref: '#/components/schemas/Transfer'}}}

  /v1/operator/autopilot/may-stop:
    get:
      summary: Ask whether the quorum survives stopping a server
      operationId: mayStopServer
      tags: [Membership]
      x-curia-only: true
      description: |-
        Give either `node` or `id`.

        ACL: `operator:read`.
      parameters:
        - {name: node, in: query, schema: {type: string}, description: The server's name.}
        - {name: id, in: query, schema: {type: string}, description: Its node ID.}
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The server may stop.
          content: {application/json: {schema: {$ref: '#/components/schemas/StopVerdict'}}}
        '429':
          description: The server must not stop. A text means overload instead.
          content:
            application/json: {schema: {$ref: '#/components/schemas/StopVerdict'}}
            text/plain: {}

  /v1/operator/autopilot/health:
    get:
      summary: Report the servers' health as a status code
      operationId: getAutopilotHealth
      tags: [Membership]
      description: 'ACL: `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: All servers are healthy.
          content: {application/json: {schema: {$ref: '#/components/schemas/AutopilotHealth'}}}
        '429':
          description: A server is unhealthy. A text means overload instead.
          content:
            application/json: {schema: {$ref: '#/components/schemas/AutopilotHealth'}}
            text/plain: {}

  /v1/operator/autopilot/state:
    get:
      summary: Read the servers' health, roles and versions
      operationId: getAutopilotState
      tags: [Membership]
      description: 'ACL: `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The leader's view, also of an unhealthy cluster.
          content: {application/json: {schema: {$ref: '#/components/schemas/AutopilotState'}}}

  /v1/operator/autopilot/configuration:
    get:
      summary: Read autopilot's settings
      operationId: getAutopilotConfiguration
      tags: [Membership]
      description: 'ACL: `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The settings.
          content: {application/json: {schema: {$ref: '#/components/schemas/AutopilotConfiguration'}}}
    put:
      summary: Replace autopilot's settings
      operationId: setAutopilotConfiguration
      tags: [Membership]
      description: |-
        Omitted fields get their defaults.

        ACL: `operator:write`.
      parameters:
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AutopilotConfiguration'}}}
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  # -------------------------------- Snapshots
  /v1/snapshot:
    get:
      summary: Save a snapshot archive
      operationId: saveSnapshot
      tags: [Snapshots]
      description: 'ACL: `acl:write`. The leader confirms the token, also with `stale`.'
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The archive. It is sent as `application/x-gzip`; some generators read bytes only by the other type.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content:
            application/x-gzip: {schema: {type: string, format: binary}}
            application/octet-stream: {schema: {type: string, format: binary}}
    put:
      summary: Replace all data with a snapshot archive
      operationId: restoreSnapshot
      tags: [Snapshots]
      description: |-
        `X-Curia-Warning` names what was left out.

        ACL: `acl:write`.
      parameters:
        - name: grace
          in: query
          x-curia-only: true
          schema: {$ref: '#/components/schemas/Duration'}
          description: >-
            For moving a fleet: the time that the archive's agents have to join this cluster, at most `168h`.
        - name: accept-loss
          in: query
          x-curia-only: true
          schema: {type: string}
          description: >-
            The losses to accept, with commas between them: `keys` (the archive is of another cluster, and this one has
            keys or other data), `rows` (rows would be left out), `tokens` (deleted tokens would be valid again) and
            `management` (no token with `acl = "write"` would be left). A restore with
            another of these losses answers 409, and changes nothing.
        - $ref: '#/components/parameters/dc'
      requestBody:
        description: The archive.
        required: true
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: The archive was restored.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}

  # -------------------------------- Tokens
  /v1/acl/bootstrap:
    put:
      summary: Create the first token, which may do everything
      operationId: bootstrapAcl
      tags: [Tokens]
      description: 'ACL: none. After its first success it answers 403.'
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/BootstrapRequest'}}}
      responses:
        '200': {$ref: '#/components/responses/Token'}

  /v1/acl/mode:
    get:
      summary: Read the datacenter's ACL mode
      operationId: getAclMode
      tags: [Tokens]
      x-curia-only: true
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The mode.
          content: {application/json: {schema: {$ref: '#/components/schemas/AclMode'}}}
    put:
      summary: Lower the datacenter's ACL mode
      operationId: lowerAclMode
      tags: [Tokens]
      x-curia-only: true
      description: 'ACL: `acl:write`, or the file `acl-bootstrap-reset` on the server.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AclModeRequest'}}}
      responses:
        '200':
          description: The new mode.
          content: {application/json: {schema: {$ref: '#/components/schemas/AclMode'}}}
        '409':
          description: The mode is stricter than the current one, or all servers are configured with a stricter one.
          content: {text/plain: {}}

  /v1/acl/tokens:
    get:
      summary: List the tokens
      operationId: listTokens
      tags: [Tokens]
      description: 'ACL: `acl:read`. Secrets need `acl:write`.'
      parameters:
        - {name: policy, in: query, schema: {type: string}, description: Only tokens with the policy of this ID.}
        - {name: role, in: query, schema: {type: string}, description: Only tokens with the role of this ID.}
        - {name: authmethod, in: query, schema: {type: string}, description: Only tokens from this auth method.}
        - name: servicename
          in: query
          schema: {type: string}
          description: Only tokens with the identity of this service.
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The tokens.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Token'}}}}

  /v1/acl/token:
    put:
      summary: Create a token
      operationId: createToken
      tags: [Tokens]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Token'}
            example: {Description: deploys, Policies: [{Name: app}], ExpirationTTL: 24h}
      responses:
        '200': {$ref: '#/components/responses/Token'}

  /v1/acl/token/self:
    get:
      summary: Read the request's own token
      operationId: getOwnToken
      tags: [Tokens]
      description: 'ACL: any valid token.'
      parameters:
        - $ref: '#/components/parameters/expanded'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Token'}
        '403': {$ref: '#/components/responses/NoToken'}

  /v1/acl/token/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The token's accessor ID.}
    get:
      summary: Read a token
      operationId: getToken
      tags: [Tokens]
      description: 'ACL: `acl:read`. The secret needs `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/expanded'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Token'}
        '403': {$ref: '#/components/responses/NoToken'}
    put:
      summary: Replace a token's description and permissions
      operationId: updateToken
      tags: [Tokens]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Token'}}}
      responses:
        '200': {$ref: '#/components/responses/Token'}
    delete:
      summary: Delete a token
      operationId: deleteToken
      tags: [Tokens]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/token/{id}/clone:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The token's accessor ID.}
    put:
      summary: Create a token with the same permissions
      operationId: cloneToken
      tags: [Tokens]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/CloneRequest'}}}
      responses:
        '200': {$ref: '#/components/responses/Token'}

  /v1/acl/token/{id}/explain:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The token's accessor ID.}
    get:
      summary: Show what a token may do with a resource, and why
      operationId: explainToken
      tags: [Tokens]
      x-curia-only: true
      description: 'ACL: `acl:read`.'
      parameters:
        - name: resource
          in: query
          required: true
          schema: {$ref: '#/components/schemas/Resource'}
          description: The kind of resource.
        - {name: name, in: query, schema: {type: string}, description: 'Its name, if the kind has names.'}
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The decision.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Explanation'}}}

  # -------------------------------- Policies
  /v1/acl/policies:
    get:
      summary: List the policies
      operationId: listPolicies
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The policies, without `Rules`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Policy'}}}}

  /v1/acl/policy:
    put:
      summary: Create a policy
      operationId: createPolicy
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
      responses:
        '200': {$ref: '#/components/responses/Policy'}

  /v1/acl/policy/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The policy's ID.}
    get:
      summary: Read a policy
      operationId: getPolicy
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Policy'}
        '404': {$ref: '#/components/responses/NotFound'}
    put:
      summary: Replace a policy
      operationId: updatePolicy
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
      responses:
        '200': {$ref: '#/components/responses/Policy'}
    delete:
      summary: Delete a policy
      operationId: deletePolicy
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/policy/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The policy's name.}
    get:
      summary: Read a policy by its name
      operationId: getPolicyByName
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Policy'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/roles:
    get:
      summary: List the roles
      operationId: listRoles
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - {name: policy, in: query, schema: {type: string}, description: Only roles with the policy of this ID.}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The roles.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Role'}}}}

  /v1/acl/role:
    put:
      summary: Create a role
      operationId: createRole
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Role'}}}
      responses:
        '200': {$ref: '#/components/responses/Role'}

  /v1/acl/role/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The role's ID.}
    get:
      summary: Read a role
      operationId: getRole
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Role'}
        '404': {$ref: '#/components/responses/NotFound'}
    put:
      summary: Replace a role
      operationId: updateRole
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Role'}}}
      responses:
        '200': {$ref: '#/components/responses/Role'}
    delete:
      summary: Delete a role
      operationId: deleteRole
      tags: [Policies]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/role/name/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The role's name.}
    get:
      summary: Read a role by its name
      operationId: getRoleByName
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Role'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/templated-policies:
    get:
      summary: List the templates
      operationId: listPolicyTemplates
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      responses:
        '200':
          description: The templates by name.
          content:
            application/json:
              schema: {type: object, additionalProperties: {$ref: '#/components/schemas/PolicyTemplate'}}

  /v1/acl/templated-policy/name/{name}:
    parameters:
      - name: name
        in: path
        required: true
        schema: {type: string}
        description: The template's name, such as `builtin/service`.
    get:
      summary: Read a template
      operationId: getPolicyTemplate
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      responses:
        '200':
          description: The template.
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyTemplate'}}}

  /v1/acl/templated-policy/preview/{name}:
    parameters:
      - name: name
        in: path
        required: true
        schema: {type: string}
        description: The template's name, such as `builtin/service`.
    post:
      summary: Show the policy that a template makes
      operationId: previewPolicyTemplate
      tags: [Policies]
      description: 'ACL: `acl:read`.'
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/TemplateVariables'}}}
      responses:
        '200': {$ref: '#/components/responses/Policy'}

  # -------------------------------- Login
  /v1/acl/login:
    post:
      summary: Exchange a JWT for a token
      operationId: logIn
      tags: [Login]
      description: 'ACL: none. An invalid JWT, or one to which no binding rule grants anything, gives 403.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/LoginRequest'}}}
      responses:
        '200': {$ref: '#/components/responses/Token'}

  /v1/acl/logout:
    post:
      summary: Delete the request's own token
      operationId: logOut
      tags: [Login]
      description: 'ACL: a token from a login.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/acl/auth-methods:
    get:
      summary: List the auth methods
      operationId: listAuthMethods
      tags: [Login]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The methods, without `Config`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/AuthMethod'}}}}

  /v1/acl/auth-method:
    put:
      summary: Create an auth method
      operationId: createAuthMethod
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}}
      responses:
        '200': {$ref: '#/components/responses/AuthMethod'}

  /v1/acl/auth-method/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The auth method's name.}
    get:
      summary: Read an auth method
      operationId: getAuthMethod
      tags: [Login]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/AuthMethod'}
        '404': {$ref: '#/components/responses/NotFound'}
    put:
      summary: Replace an auth method
      operationId: updateAuthMethod
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}}
      responses:
        '200': {$ref: '#/components/responses/AuthMethod'}
    delete:
      summary: Delete an auth method
      operationId: deleteAuthMethod
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/acl/binding-rules:
    get:
      summary: List the binding rules
      operationId: listBindingRules
      tags: [Login]
      description: 'ACL: `acl:read`.'
      parameters:
        - {name: authmethod, in: query, schema: {type: string}, description: Only the rules of this auth method.}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The rules.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/BindingRule'}}}}

  /v1/acl/binding-rule:
    put:
      summary: Create a binding rule
      operationId: createBindingRule
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}}
      responses:
        '200': {$ref: '#/components/responses/BindingRule'}

  /v1/acl/binding-rule/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The binding rule's ID.}
    get:
      summary: Read a binding rule
      operationId: getBindingRule
      tags: [Login]
      description: 'ACL: `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/BindingRule'}
        '404': {$ref: '#/components/responses/NotFound'}
    put:
      summary: Replace a binding rule
      operationId: updateBindingRule
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}}
      responses:
        '200': {$ref: '#/components/responses/BindingRule'}
    delete:
      summary: Delete a binding rule
      operationId: deleteBindingRule
      tags: [Login]
      description: 'ACL: `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '404': {$ref: '#/components/responses/NotFound'}

  # -------------------------------- Replication
  /v1/acl/replication:
    get:
      summary: Read the progress of ACL replication
      operationId: getAclReplication
      tags: [Replication]
      description: 'ACL: none.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The progress.
          content: {application/json: {schema: {$ref: '#/components/schemas/AclReplication'}}}

  /v1/operator/replication:
    get:
      summary: List the objects that starting replication would replace or delete
      operationId: getReplication
      tags: [Replication]
      x-curia-only: true
      description: 'ACL: `operator:read` and `acl:read`.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The state of replication.
          content: {application/json: {schema: {$ref: '#/components/schemas/Replication'}}}

  /v1/operator/replication/confirm:
    put:
      summary: Let replication replace or delete the listed objects
      operationId: confirmReplication
      tags: [Replication]
      x-curia-only: true
      description: 'ACL: `operator:write` and `acl:write`.'
      parameters:
        - {name: id, in: query, required: true, schema: {type: string}, description: The listing's `ConfirmationID`.}
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: Replication may start.
          content: {application/json: {schema: {$ref: '#/components/schemas/Replication'}}}
        '409':
          description: The listing has changed, and nothing was confirmed.
          content: {text/plain: {}}

  # -------------------------------- Prepared queries
  /v1/query:
    get:
      summary: List the prepared queries
      operationId: listQueries
      tags: [Prepared queries]
      description: 'ACL: filtered by `query:read`. Unnamed queries need `acl:write`.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The queries.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/PreparedQuery'}}}}
    post:
      summary: Create a prepared query
      operationId: createQuery
      tags: [Prepared queries]
      description: 'ACL: `query:write` on its name, if it has one.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/PreparedQuery'}
            example: {Name: db, Service: {Service: db, OnlyPassing: true, Failover: {Datacenters: [dc2]}}}
      responses:
        '200': {$ref: '#/components/responses/Created'}

  /v1/query/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}, description: The query's ID.}
    get:
      summary: Read a prepared query
      operationId: getQuery
      tags: [Prepared queries]
      description: 'ACL: `query:read` on its name, if it has one.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: A list with the query.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/PreparedQuery'}}}}
        '404': {$ref: '#/components/responses/NotFound'}
    put:
      summary: Replace a prepared query
      operationId: updateQuery
      tags: [Prepared queries]
      description: 'ACL: `query:write` on its old and its new name.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/PreparedQuery'}}}
      responses:
        '200':
          description: The query was replaced.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
    delete:
      summary: Delete a prepared query
      operationId: deleteQuery
      tags: [Prepared queries]
      description: 'ACL: `query:write` on its name, if it has one.'
      parameters:
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The query was deleted.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}

  /v1/query/{name}/execute:
    parameters:
      - name: name
        in: path
        required: true
        schema: {type: string}
        description: The query's name or ID, or a name that a template matches.
    get:
      summary: Execute a prepared query
      operationId: executeQuery
      tags: [Prepared queries]
      description: "ACL: filtered by `node:read` and `service:read` of the query's `Token`, or else of the request's."
      parameters:
        - {name: limit, in: query, schema: {type: integer, format: int64}, description: The most instances.}
        - {name: connect, in: query, schema: {type: boolean}, description: Return the service's mesh endpoints.}
        - $ref: '#/components/parameters/near'
        - $ref: '#/components/parameters/cached'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The instances.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
            X-Cache: {$ref: '#/components/headers/X-Cache'}
            Age: {$ref: '#/components/headers/Age'}
          content: {application/json: {schema: {$ref: '#/components/schemas/QueryResult'}}}
        '404': {$ref: '#/components/responses/NotFound'}

  /v1/query/{name}/explain:
    parameters:
      - name: name
        in: path
        required: true
        schema: {type: string}
        description: The query's name or ID, or a name that a template matches.
    get:
      summary: Show the query that a name would execute
      operationId: explainQuery
      tags: [Prepared queries]
      description: "ACL: `query:read` on the query's name. An unnamed one needs `acl:write`."
      parameters:
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The query, with its template filled in.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/QueryExplanation'}}}
        '404': {$ref: '#/components/responses/NotFound'}

  # -------------------------------- User events
  /v1/event/fire/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: The event's name.}
    put:
      summary: Send a user event
      operationId: fireEvent
      tags: [User events]
      description: 'ACL: `event:write` on the name.'
      parameters:
        - name: node
          in: query
          schema: {type: string}
          description: Only for agents whose node name matches this regular expression.
        - name: service
          in: query
          schema: {type: string}
          description: Only for agents with a service that matches this regular expression.
        - name: tag
          in: query
          schema: {type: string}
          description: 'With `service`: a regular expression for a tag of that service.'
        - $ref: '#/components/parameters/dc'
      requestBody:
        description: The payload, of at most 8 KiB.
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: The event.
          content: {application/json: {schema: {$ref: '#/components/schemas/UserEvent'}}}

  /v1/event/list:
    get:
      summary: List this agent's last 256 user events
      operationId: listUserEvents
      tags: [User events]
      description: 'ACL: filtered by `event:read`.'
      parameters:
        - {name: name, in: query, schema: {type: string}, description: Only events with this name.}
        - name: index
          in: query
          schema: {type: integer, format: uint64}
          description: >-
            Wait until `X-Consul-Index` differs from this. Here it identifies the last event, and has no order.
        - $ref: '#/components/parameters/wait'
      responses:
        '200':
          description: The events, oldest first.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/UserEvent'}}}}

  # -------------------------------- Config entries
  /v1/config:
    put:
      summary: Write a config entry
      operationId: putConfigEntry
      tags: [Config entries]
      description: 'ACL: by the kind, `service:write`, `mesh:write` or `operator:write`.'
      parameters:
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ConfigEntry'}
            example: {Kind: service-defaults, Name: web, Protocol: http}
      responses:
        '200': {$ref: '#/components/responses/Applied'}

  /v1/config/{kind}:
    parameters:
      - name: kind
        in: path
        required: true
        schema: {type: string}
        description: The kind, such as `service-defaults`.
    get:
      summary: List the config entries of a kind
      operationId: listConfigEntries
      tags: [Config entries]
      description: 'ACL: by the kind, filtered by `service:read`, `mesh:read` or `operator:read`.'
      parameters:
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The entries.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/ConfigEntry'}}}}

  /v1/config/{kind}/{name}:
    parameters:
      - name: kind
        in: path
        required: true
        schema: {type: string}
        description: The kind, such as `service-defaults`.
      - {name: name, in: path, required: true, schema: {type: string}, description: The entry's name.}
    get:
      summary: Read a config entry
      operationId: getConfigEntry
      tags: [Config entries]
      description: >-
        ACL: by the kind, `service:read`, `mesh:read` or `operator:read`. Any token may read `proxy-defaults` and
        `mesh`.
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The entry.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/ConfigEntry'}}}
        '404': {$ref: '#/components/responses/NotFound'}
    delete:
      summary: Delete a config entry
      operationId: deleteConfigEntry
      tags: [Config entries]
      description: 'ACL: by the kind, `service:write`, `mesh:write` or `operator:write`.'
      parameters:
        - $ref: '#/components/parameters/cas'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: With `cas`, whether the index matched. Otherwise `{}`.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {anyOf: [{type: boolean}, {type: object, maxProperties: 0}]}}}

  # -------------------------------- Coordinates
  /v1/coordinate/update:
    put:
      summary: Store a node's coordinate
      operationId: updateCoordinate
      tags: [Coordinates]
      description: 'ACL: `node:write` on the node.'
      parameters:
        - $ref: '#/components/parameters/dc'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/NodeCoordinate'}}}
      responses:
        '200':
          description: The coordinate was stored.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}

  /v1/coordinate/nodes:
    get:
      summary: List the coordinates of all nodes
      operationId: listCoordinates
      tags: [Coordinates]
      description: 'ACL: filtered by `node:read`.'
      parameters:
        - $ref: '#/components/parameters/segment'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: The coordinates.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}}}}

  /v1/coordinate/node/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The node's name.}
    get:
      summary: Read a node's coordinates
      operationId: getCoordinates
      tags: [Coordinates]
      description: 'ACL: `node:read` on the node.'
      parameters:
        - $ref: '#/components/parameters/segment'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/stale'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistent'
        - $ref: '#/components/parameters/dc'
      responses:
        '200':
          description: One coordinate for each segment.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}}}}
        '404':
          description: The node has none.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}

  /v1/coordinate/datacenters:
    get:
      summary: List the datacenters in the format of coordinates
      operationId: listDatacenterCoordinates
      tags: [Coordinates]
      description: 'ACL: none.'
      responses:
        '200':
          description: The datacenters.
          content:
            application/json: {schema: {type: array, items: {$ref: '#/components/schemas/DatacenterCoordinates'}}}

  # -------------------------------- Migration
  /v1/operator/migration/status:
    get:
      summary: Read the last attempt and the standbys' reports
      operationId: getMigrationStatus
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `acl:write`.'
      responses:
        '200':
          description: The status.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/MigrationStatus'}}}

  /v1/operator/migration/standby/{node}:
    parameters:
      - {name: node, in: path, required: true, schema: {type: string}, description: The standby's node name.}
    put:
      summary: Store a standby's report
      operationId: reportStandby
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `node:write` on the node.'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/StandbyReport'}}}
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '409': {$ref: '#/components/responses/StepRefused'}
    delete:
      summary: Remove a standby's report
      operationId: removeStandby
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `acl:write`.'
      responses:
        '200':
          description: Whether there was one.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {type: boolean}}}
        '409': {$ref: '#/components/responses/StepRefused'}

  /v1/operator/migration/attempt:
    get:
      summary: Read the last attempt
      operationId: getAttempt
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: none.'
      parameters:
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
      responses:
        '200':
          description: The attempt.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
            X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
            X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Attempt'}}}
    put:
      summary: Open the next attempt
      operationId: openAttempt
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `acl:write`.'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Attempt'}}}
      responses:
        '200': {$ref: '#/components/responses/Applied'}
        '409': {$ref: '#/components/responses/StepRefused'}

  /v1/operator/migration/attempt/{number}:
    parameters:
      - name: number
        in: path
        required: true
        schema: {type: integer, format: int64}
        description: The attempt's number.
    delete:
      summary: Abort an attempt
      operationId: abortAttempt
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `acl:write`.'
      responses:
        '200':
          description: Whether it was open.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
          content: {application/json: {schema: {type: boolean}}}

  /v1/operator/migration/snapshot/{number}:
    parameters:
      - name: number
        in: path
        required: true
        schema: {type: integer, format: int64}
        description: The attempt's number.
    put:
      summary: Load Consul's data, and switch unless the attempt is a rehearsal
      operationId: switchToSnapshot
      tags: [Migration]
      x-curia-only: true
      description: 'ACL: `acl:write`.'
      requestBody:
        description: Consul's snapshot archive.
        required: true
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        '200':
          description: The archive was loaded.
          headers:
            X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        '409': {$ref: '#/components/responses/StepRefused'}

components:
  securitySchemes:
    Bearer: {type: http, scheme: bearer, description: A token's `SecretID`.}
    TokenHeader: {type: apiKey, in: header, name: X-Consul-Token, description: A token's `SecretID`.}

  parameters:
    dc:
      name: dc
      in: query
      schema: {type: string}
      description: The datacenter to ask. The default is the agent's own.
    stale:
      name: stale
      in: query
      schema: {type: boolean}
      description: Read the contacted server's state at once. It may be out of date, but needs no leader.
    max_stale:
      name: max_stale
      in: query
      schema: {$ref: '#/components/schemas/Duration'}
      description: Like `stale`, but ask the leader if the server's state is older than this.
    consistent:
      name: consistent
      in: query
      schema: {type: boolean}
      description: >-
        Have a quorum confirm the leader first, which needs no assumption about clocks. Excludes `stale` and `cached`.
    cached:
      name: cached
      in: query
      schema: {type: boolean}
      description: >-
        A stale read that honours `max-age`, `must-revalidate` and `stale-if-error` in `Cache-Control`. The response has
        `X-Cache`, and the `Age` of the state in seconds. A client agent that reaches no server returns its last result.
    index:
      name: index
      in: query
      schema: {$ref: '#/components/schemas/Index'}
      description: Wait until the result's index is greater than this one.
    wait:
      name: wait
      in: query
      schema: {$ref: '#/components/schemas/Duration'}
      description: >-
        The longest wait of a blocking query: by default `5m`, at most `10m`. Up to a sixteenth is added at random.
    cas:
      name: cas
      in: query
      schema: {$ref: '#/components/schemas/Index'}
      description: >-
        Check-and-set: act only if the object's `ModifyIndex` is this. With 0, write only if the object does not exist.
    filter:
      name: filter
      in: query
      schema: {type: string}
      description: >-
        An expression on the fields of each element, such as `"v2" in Service.Tags and Node.Meta.rack != "7"`. The
        operators are `==`, `!=`, `[not] in`, `[not] contains`, `[not] matches` (a regular expression) and
        `is [not] empty`, combined with `and`, `or`, `not` and parentheses.
    node-meta:
      name: node-meta
      in: query
      schema: {type: array, items: {type: string}}
      description: Only nodes with all this metadata, each as `KEY:VALUE`.
    near:
      name: near
      in: query
      schema: {type: string}
      description: >-
        Sort by the distance from this node, according to the stored coordinates. `_agent` is the agent's node.
    tag:
      name: tag
      in: query
      schema: {type: array, items: {type: string}}
      description: Only instances with all these tags.
    passing:
      name: passing
      in: query
      schema: {type: boolean}
      description: Only instances whose checks, and those of their node, all pass.
    note: {name: note, in: query, schema: {type: string}, description: The check's new output.}
    enable:
      name: enable
      in: query
      required: true
      schema: {type: boolean}
      description: '`true` starts the maintenance, and `false` ends it.'
    reason: {name: reason, in: query, schema: {type: string}, description: A note for operators.}
    segment: {name: segment, in: query, schema: {type: string}, description: Only coordinates with this `Segment`.}
    expanded:
      name: expanded
      in: query
      schema: {type: boolean}
      description: Include the token's policies and roles in full.

  headers:
    X-Consul-Index:
      schema: {type: integer, format: uint64}
      description: >-
        Of a read: the `index` for the next blocking query. Of a write: its index. For `cas`, use
        `X-Curia-Modify-Index`, because a write that changes nothing leaves `ModifyIndex` as it was.
    X-Consul-KnownLeader: {schema: {type: boolean}, description: Whether the answering server knows a leader.}
    X-Consul-LastContact:
      schema: {type: integer, format: int64}
      description: The age of the state that was read, in milliseconds.
    X-Consul-ContentHash: {schema: {type: string}, description: The `hash` for the next blocking query.}
    X-Consul-Reason: {schema: {type: string}, description: 'The status, or why there is none.'}
    X-Cache:
      schema: {type: string, enum: [HIT, MISS]}
      description: 'With `cached`: whether the result came from a copy that may be out of date.'
    Age: {schema: {type: integer, format: int64}, description: 'With `cached`: the age of that copy, in seconds.'}
    X-Curia-Modify-Index:
      schema: {type: integer, format: uint64}
      description: The key's `ModifyIndex` after a write that took effect, from feature level 10.
    X-Curia-Range:
      schema: {type: boolean}
      description: Confirms `start`, `end`, `reverse` or `count`. Consul ignores them, and does not send it.
    X-Curia-Nothing-Readable:
      schema: {type: boolean}
      description: Of a listing or watch. The token's rules allow no key with this prefix, so an empty result says nothing.
    X-Curia-Next:
      schema: {type: string}
      description: The `start-after` of the next page, already percent-encoded. The last page has none.

  responses:
    NoToken:
      description: The token does not exist, or the request is denied.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {text/plain: {}}
    NotFound:
      description: The object does not exist.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {text/plain: {}}
    Done: {description: Done. There is no body.}
    Applied:
      description: '`true`, or `false` if a condition such as `cas` or `acquire` failed and nothing was changed.'
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
      content: {application/json: {schema: {type: boolean}}}
    Created:
      description: The object was created.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Created'}}}
    Sessions:
      description: The sessions; an empty list if there is none.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Session'}}}}
    CatalogInstances:
      description: The instances; an empty list for an unknown service.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
        X-Cache: {$ref: '#/components/headers/X-Cache'}
        Age: {$ref: '#/components/headers/Age'}
      content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/CatalogInstance'}}}}
    InstanceHealths:
      description: The instances; an empty list for an unknown service.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
        X-Cache: {$ref: '#/components/headers/X-Cache'}
        Age: {$ref: '#/components/headers/Age'}
      content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/InstanceHealth'}}}}
    Checks:
      description: The checks.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Check'}}}}
    LocalHealth:
      description: 200 for passing, 429 for warning, 503 for critical or maintenance, and 404 for an unknown instance.
      headers:
        X-Consul-Reason: {$ref: '#/components/headers/X-Consul-Reason'}
      content:
        application/json: {schema: {$ref: '#/components/schemas/LocalHealth'}}
        text/plain: {schema: {type: string}}
    LocalHealths:
      description: 200 for passing, 429 for warning, 503 for critical or maintenance, and 404 for no instance.
      headers:
        X-Consul-Reason: {$ref: '#/components/headers/X-Consul-Reason'}
      content:
        application/json: {schema: {type: array, items: {$ref: '#/components/schemas/LocalHealth'}}}
        text/plain: {schema: {type: string}}
    Token:
      description: The token.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Token'}}}
    Policy:
      description: The policy.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
    Role:
      description: The role.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Role'}}}
    AuthMethod:
      description: The auth method.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {$ref: '#/components/schemas/AuthMethod'}}}
    BindingRule:
      description: The binding rule.
      headers:
        X-Consul-Index: {$ref: '#/components/headers/X-Consul-Index'}
        X-Consul-KnownLeader: {$ref: '#/components/headers/X-Consul-KnownLeader'}
        X-Consul-LastContact: {$ref: '#/components/headers/X-Consul-LastContact'}
      content: {application/json: {schema: {$ref: '#/components/schemas/BindingRule'}}}
    StepRefused:
      description: The state of the migration does not allow this step.
      content: {text/plain: {}}

  schemas:
    # -------------------------------- Common
    Index:
      description: A position in the replicated log.
      type: integer
      format: int64
    Duration:
      description: Numbers with the units `ns`, `us`, `ms`, `s`, `m`, `h` or `d`, such as `15s` or `1m30s`.
      type: string
    Bytes:
      description: Bytes in Base64; `null` for none.
      type: [string, 'null']
      contentEncoding: base64
    Metadata:
      description: Up to 64 pairs of the user's choice.
      type: [object, 'null']
      additionalProperties: {type: string}
    Unreachable:
      description: The servers that did not answer, or whose version lacks this report. Their part is missing.
      type: array
      items: {type: string}
    Created:
      description: A new object.
      type: object
      required: [ID]
      properties:
        ID: {type: string, description: A UUID.}
    Indexes:
      description: When an object was written.
      type: object
      required: [CreateIndex, ModifyIndex]
      properties:
        CreateIndex: {$ref: '#/components/schemas/Index', description: The write that created it.}
        ModifyIndex:
          $ref: '#/components/schemas/Index'
          description: The last write that changed it. Use this for `cas`.
    ReadInfo:
      description: How a read was answered.
      type: object
      properties:
        Index: {$ref: '#/components/schemas/Index'}
        LastContact: {type: integer, format: int64, description: 'The age of the state, in nanoseconds.'}
        KnownLeader: {type: boolean}
        ConsistencyLevel: {type: string, enum: [leader, consistent, stale]}
        NotModified: {type: boolean, description: Always false.}
        Backend: {type: integer, format: int64, description: Always 0.}
        ResultsFilteredByACLs: {type: boolean}

    # -------------------------------- Keys
    KeyEntry:
      description: A key with its value.
      allOf:
        - $ref: '#/components/schemas/Indexes'
        - type: object
          required: [Key, Value, Flags, LockIndex]
          properties:
            Key: {type: string}
            Value: {$ref: '#/components/schemas/Bytes'}
            Flags: {type: integer, format: uint64, description: The number that the writer stored with the value.}
            Session: {type: string, description: The ID of the session that holds the lock; absent if none does.}
            LockIndex:
              type: integer
              format: int64
              description: Counts the acquisitions of the lock. A plain write resets it.
            TTL: {type: string, description: 'The time until the key expires, such as `29.5s`; absent without a TTL.'}
    KeyOperation:
      description: The kind of a change. The end of a session appears as `unlock` or `delete`.
      type: string
      enum: [set, lock, unlock, delete, delete-tree]
    WatchStream:
      description: >-
        Server-sent events. `x-events` gives the schema of each event's JSON data. A `row` is an existing entry, and
        `synced` follows the last one. A `change` is a write. `progress` says that nothing has changed up to an index,
        every 10 s while idle. After a `reset`, discard your copy: the rows follow again, or the stream ends. To resume,
        send the last `id` as `Last-Event-ID`, which overrides `index`. If the server lacks the changes after `index`, it
        sends `reset`.

        In the default and `consistent` modes, the events up to `synced`, or up to the first `progress`, reflect every
        write that was acknowledged before the request. If the server falls behind, the changes come from the leader. If
        it reaches no leader for `rpc_hold_timeout`, the stream says so in a `progress` event, breaks off, and can be
        resumed elsewhere. With `stale` the watch starts from the server's current state, and stays open however old
        that is.

        A recursive delete is one `delete-tree`, which may arrive even if no key was removed. The end of a session
        appears as `unlock` or `delete`. Permissions are checked as events are sent.
      type: string
      x-events:
        row: {$ref: '#/components/schemas/WatchChange'}
        synced: {$ref: '#/components/schemas/WatchProgress'}
        change: {$ref: '#/components/schemas/WatchChange'}
        progress: {$ref: '#/components/schemas/WatchProgress'}
        reset: {$ref: '#/components/schemas/WatchReset'}
    WatchChange:
      description: An entry as in `KeyEntry`, or a deletion, which has only the required fields.
      type: object
      required: [Op, Key, ModifyIndex]
      properties:
        Op: {$ref: '#/components/schemas/KeyOperation'}
        Key: {type: string, description: 'For `delete-tree`, the deleted or the watched prefix, whichever is longer.'}
        ModifyIndex: {$ref: '#/components/schemas/Index'}
        CreateIndex: {$ref: '#/components/schemas/Index'}
        Value: {$ref: '#/components/schemas/Bytes'}
        Flags: {type: integer, format: uint64}
        Session: {type: string}
        LockIndex: {type: integer, format: int64}
        Expired: {type: boolean, description: "The key's TTL has ended."}
        Last: {type: boolean, description: No further change of this transaction follows.}
    WatchProgress:
      description: How far a watch has come. `synced` has only `Index`.
      type: object
      required: [Index]
      properties:
        Index: {$ref: '#/components/schemas/Index'}
        KnownLeader: {type: boolean}
        LastContact: {type: integer, format: int64, description: "The age of the server's state, in milliseconds."}
        Shard: {type: integer, description: 'The shard of `Index`, if the prefix spans shards.'}
    WatchReset:
      description: The watch cannot continue from its position.
      type: object
      required: [Reason]
      properties:
        Reason: {type: string}
    KeyHistory:
      description: A page of changes. It has either `Next`, or `Since` and `Earlier`.
      type: object
      required: [Key, Changes]
      properties:
        Key: {type: string}
        Changes: {type: array, items: {$ref: '#/components/schemas/KeyChange'}, description: Newest first.}
        Next: {type: string, description: The parameter `from` of the next page.}
        Since: {$ref: '#/components/schemas/Index', description: The history has every change after this index.}
        Earlier: {$ref: '#/components/schemas/EarlierValue'}
    KeyChange:
      description: A change, with the new value unless it is a deletion.
      type: object
      required: [Index, Op]
      properties:
        Index: {$ref: '#/components/schemas/Index'}
        Op: {$ref: '#/components/schemas/KeyOperation'}
        Value: {$ref: '#/components/schemas/Bytes'}
        Flags: {type: integer, format: uint64}
        Session: {type: string, description: The holder of the lock.}
        Expired: {type: boolean, description: "Of a `delete`: the key's TTL has ended."}
        Prefix: {type: string, description: 'Of a `delete-tree`, if the token may read it.'}
        PrefixBase64: {$ref: '#/components/schemas/Bytes', description: 'The exact prefix, if it is not UTF-8.'}
    EarlierValue:
      description: The key before the oldest change. Without changes, the key as it is now.
      type: object
      required: [State]
      properties:
        State: {type: string, enum: [present, absent, unknown]}
        Index: {$ref: '#/components/schemas/Index'}
        Value: {$ref: '#/components/schemas/Bytes'}
        Flags: {type: integer, format: uint64}
        Session: {type: string}
    KeyCount:
      description: A number of keys.
      type: object
      required: [Keys, Bytes]
      properties:
        Keys: {type: integer, format: int64}
        Bytes: {type: integer, format: int64, description: The memory that they take.}
    FolderUsage:
      description: All readable keys with a prefix.
      allOf:
        - $ref: '#/components/schemas/KeyCount'
        - type: object
          required: [Prefix]
          properties:
            Prefix: {type: string}
            PrefixBase64: {$ref: '#/components/schemas/Bytes', description: 'The exact prefix, if it is not UTF-8.'}
    OtherFolders:
      description: The folders beyond `limit`.
      allOf:
        - $ref: '#/components/schemas/KeyCount'
        - type: object
          required: [Folders]
          properties:
            Folders: {type: integer, format: int64}
    KeyUsage:
      description: A prefix and its parts.
      allOf:
        - $ref: '#/components/schemas/FolderUsage'
        - type: object
          properties:
            Folders: {type: array, items: {$ref: '#/components/schemas/FolderUsage'}, description: The largest first.}
            OtherFolders: {$ref: '#/components/schemas/OtherFolders'}
            Direct: {$ref: '#/components/schemas/KeyCount', description: The keys with no further `/`.}

    # -------------------------------- Transactions
    TxnOperation:
      description: An operation, with exactly one of these fields.
      type: object
      properties:
        KV: {$ref: '#/components/schemas/TxnKeyOperation'}
        Node: {$ref: '#/components/schemas/TxnNodeOperation'}
        Service: {$ref: '#/components/schemas/TxnServiceOperation'}
        Check: {$ref: '#/components/schemas/TxnCheckOperation'}
    TxnKeyOperation:
      description: An operation on a key. A condition that does not hold fails the transaction.
      type: object
      required: [Verb, Key]
      properties:
        Verb: {$ref: '#/components/schemas/TxnKeyVerb'}
        Key: {type: string, description: 'The key, or the prefix of `get-tree`, `get-range`, `delete-tree` and `append`.'}
        Value: {$ref: '#/components/schemas/Bytes'}
        Flags: {type: integer, format: uint64}
        Index: {$ref: '#/components/schemas/Index'}
        Session: {type: string}
        TTL: {type: string, description: 'A duration from `1s` to `365d`; `keep`; or `0` with `expire` and `add`.'}
        Delta: {type: integer, format: int64}
        Min: {type: integer, format: int64}
        Max: {type: integer, format: int64}
        Start: {type: string}
        End: {type: string}
        Reverse: {type: boolean}
        Limit: {type: integer, format: uint64, description: 'It needs `key:read` on the whole range.'}
    TxnKeyVerb:
      description: |-
        | Verb | Effect | Condition |
        |---|---|---|
        | `set` | Writes `Value` and `Flags`. | |
        | `cas` | Writes. | `ModifyIndex` is `Index`; with 0, the key does not exist. |
        | `lock` | Writes, and locks for `Session`. | No other session holds the key, and no lock-delay runs. |
        | `unlock` | Writes and unlocks. | `Session` holds the key. |
        | `delete`, `delete-tree` | Deletes the key, or all with the prefix. | |
        | `delete-cas` | Deletes the key. | `ModifyIndex` is `Index`, or the key does not exist. |
        | `get` | Returns the entry. | The key exists. |
        | `get-or-empty` | Returns the entry, or an empty one. | |
        | `get-tree` | Returns all entries with the prefix. | |
        | `check-index` | | `ModifyIndex` is `Index`. |
        | `check-session` | | `Session` holds the key. |
        | `check-not-exists` | | The key does not exist. |
        | `set-ttl`, `cas-ttl` | As `set` and `cas`, with `TTL`. | A locked key gets no TTL. |
        | `expire` | Sets `TTL`, and changes no index. | The key exists. |
        | `add` | Adds `Delta`, and returns the sum. It keeps the TTL by default. | The value is a decimal int64, and the sum lies from `Min` to `Max`. |
        | `append` | Writes a new key with the prefix, and returns it. | |
        | `get-range` | Returns up to `Limit` entries with the prefix, from `Start` to before `End`. | |

        Consul lacks the last six verbs.
      type: string
      enum:
        [set, cas, lock, unlock, delete, delete-cas, delete-tree, get, get-or-empty, get-tree, check-index,
         check-session, check-not-exists, set-ttl, cas-ttl, expire, add, append, get-range]
    TxnCatalogVerb:
      description: '`cas` and `delete-cas` compare the `ModifyIndex` of the given object with the stored one.'
      type: string
      enum: [get, set, cas, delete, delete-cas]
    TxnNodeOperation:
      description: An operation on a node.
      type: object
      required: [Verb, Node]
      properties:
        Verb: {$ref: '#/components/schemas/TxnCatalogVerb'}
        Node: {$ref: '#/components/schemas/NodeFields'}
    TxnServiceOperation:
      description: An operation on a service instance.
      type: object
      required: [Verb, Node, Service]
      properties:
        Verb: {$ref: '#/components/schemas/TxnCatalogVerb'}
        Node: {type: string, description: The name of its node.}
        Service: {$ref: '#/components/schemas/ServiceFields'}
    TxnCheckOperation:
      description: An operation on a check.
      type: object
      required: [Verb, Check]
      properties:
        Verb: {$ref: '#/components/schemas/TxnCatalogVerb'}
        Check: {$ref: '#/components/schemas/CheckFields'}
    TxnOutcome:
      description: The results or the errors. Only a transaction without writes has the fields of `ReadInfo`.
      allOf:
        - $ref: '#/components/schemas/ReadInfo'
        - type: object
          required: [Results, Errors]
          properties:
            Results:
              type: [array, 'null']
              items: {$ref: '#/components/schemas/TxnResult'}
              description: >-
                In the order of the operations. Deletions and `check-not-exists` have none, and `get-tree` and
                `get-range` have one for each key.
            Errors: {type: [array, 'null'], items: {$ref: '#/components/schemas/TxnError'}}
    TxnResult:
      description: An object that was read or written. A key has its `Value` only with the `get` verbs and `add`.
      type: object
      properties:
        KV: {$ref: '#/components/schemas/KeyEntry'}
        Node: {$ref: '#/components/schemas/Node'}
        Service: {$ref: '#/components/schemas/Service'}
        Check: {$ref: '#/components/schemas/Check'}
    TxnError:
      description: An operation that failed.
      type: object
      required: [OpIndex, What]
      properties:
        OpIndex: {type: integer, format: int64, description: 'Its position, from 0.'}
        What: {type: string, description: The cause.}

    # -------------------------------- Sessions
    SessionBehavior:
      description: What happens to a session's keys when it ends. The default is `release`.
      type: string
      enum: [release, delete]
    SessionRequest:
      description: A new session. Unknown fields are ignored, except near misses such as `TLL`.
      type: object
      properties:
        Name: {type: string, description: A label for operators.}
        Node:
          type: string
          description: A node in the catalog, whose removal ends the session. The default is the agent's.
        TTL:
          $ref: '#/components/schemas/Duration'
          description: >-
            From `10s` (the setting `session_ttl_min`) to `24h`. The session expires no sooner than two TTLs after its
            last renewal. By default it never expires.
        LockDelay:
          $ref: '#/components/schemas/Duration'
          description: >-
            How long its keys cannot be locked after it ends, so that the old holder can notice. The default is `15s`,
            and at most `60s` apply.
        Behavior: {$ref: '#/components/schemas/SessionBehavior'}
        NodeChecks:
          type: array
          items: {type: string}
          description: >-
            The IDs of the node's checks that end the session when they turn critical. The default is `["serfHealth"]`.
            That check fails when the node's agent falls silent. A node without an agent lacks it, so pass `[]`.
            With a TTL, `["curia:outlives-node"]` binds it neither to a check nor to its node. That works in `Checks` too.
        ServiceChecks:
          type: array
          items: {$ref: '#/components/schemas/SessionCheck'}
          description: The same for checks of the node's instances.
    Session:
      description: A session. `SessionRequest` explains the fields.
      allOf:
        - $ref: '#/components/schemas/Indexes'
        - type: object
          required: [ID, Name, Node, TTL, LockDelay, Behavior, NodeChecks, ServiceChecks]
          properties:
            ID: {type: string}
            Name: {type: string}
            Node: {type: string}
            TTL: {type: string, description: A duration; empty for none.}
            LockDelay: {type: integer, format: int64, description: In nanoseconds.}
            Behavior: {$ref: '#/components/schemas/SessionBehavior'}
            NodeChecks: {type: array, items: {type: string}}
            ServiceChecks: {type: [array, 'null'], items: {$ref: '#/components/schemas/SessionCheck'}}
    SessionCheck:
      description: A check that a session depends on.
      type: object
      required: [ID]
      properties:
        ID: {type: string}
        Namespace: {type: string, description: Unused.}
    EndedSessions:
      description: Recent ends of sessions.
      type: object
      required: [Sessions, Unreachable]
      properties:
        Sessions:
          type: array
          items: {$ref: '#/components/schemas/EndedSession'}
          description: At most 100, newest first.
        Unreachable: {$ref: '#/components/schemas/Unreachable'}
    EndedSession:
      description: The end of a session. One that was destroyed while it held no key is not recorded.
      type: object
      required: [ID, Name, Node, Time, Index, Server, Cause, Message, Check, TTL, LockDelay, Behavior, Keys, MoreKeys]
      properties:
        ID: {type: string}
        Name: {type: string}
        Node: {type: string}
        Time: {type: string, format: date-time}
        Index: {$ref: '#/components/schemas/Index'}
        Server: {type: string, description: The server that recorded it.}
        Cause:
          type: string
          enum:
            [ttl, check-critical, check-removed, node-failed, node-removed, destroyed, restore, restore-released,
             unknown]
          description: With `restore-released`, a restore took its keys. Below feature level 10, the session may continue.
        Message: {type: string, description: The cause in words.}
        Check: {type: string, description: 'The ID of the check that ended it, or empty.'}
        TTL: {type: string, description: A duration; empty for none.}
        LockDelay: {type: integer, format: int64, description: In nanoseconds.}
        Behavior: {type: string, description: As in `Session`.}
        Keys: {type: array, items: {type: string}, description: Up to eight of the keys that it held.}
        MoreKeys: {type: boolean, description: Whether it held others too.}

    # -------------------------------- Catalog and health
    NodeFields:
      description: The fields of a node.
      type: object
      properties:
        Node: {type: string, description: Its unique name.}
        ID: {type: string, description: 'A UUID, or empty.'}
        Address: {type: string, description: An IP address or a host name.}
        Datacenter: {type: string}
        TaggedAddresses: {$ref: '#/components/schemas/NodeAddresses'}
        Meta: {$ref: '#/components/schemas/Metadata'}
        Locality: {$ref: '#/components/schemas/Locality'}
        CreateIndex: {$ref: '#/components/schemas/Index'}
        ModifyIndex: {$ref: '#/components/schemas/Index'}
    Node:
      description: A machine in the catalog.
      allOf:
        - $ref: '#/components/schemas/NodeFields'
        - {type: object, required: [Node, ID, Address, Datacenter, TaggedAddresses, Meta, CreateIndex, ModifyIndex]}
    NodeAddresses:
      description: Further addresses of a node, by a name such as `lan` or `wan`.
      type: [object, 'null']
      additionalProperties: {type: string}
    Locality:
      description: Where a node or an instance runs.
      type: object
      properties:
        Region: {type: string}
        Zone: {type: string}
    InstanceFields:
      description: What all forms of a service instance have.
      type: object
      properties:
        ID: {type: string, description: Unique on its node. The default is the service's name.}
        Tags: {type: [array, 'null'], items: {type: string}, description: Labels by which lookups select instances.}
        Address: {type: string, description: Empty if it is the node's.}
        Port: {type: integer, format: int64, description: 'A request without it takes the default entry of Consul''s list `Ports`.'}
        SocketPath: {type: string, description: 'A Unix socket, in place of a port.'}
        TaggedAddresses:
          type: object
          additionalProperties: {$ref: '#/components/schemas/ServiceAddress'}
          description: Further addresses, by a name such as `wan`.
        Meta: {$ref: '#/components/schemas/Metadata'}
        Weights: {$ref: '#/components/schemas/Weights'}
        EnableTagOverride: {type: boolean, description: Whether the agent adopts tags that others write to the catalog.}
        Locality: {$ref: '#/components/schemas/Locality'}
        Kind: {type: string, description: 'Empty, or a role in a service mesh, such as `connect-proxy`.'}
        Proxy: {$ref: '#/components/schemas/Proxy'}
        Connect: {$ref: '#/components/schemas/Connect'}
    ServiceFields:
      description: The fields of an instance in the catalog.
      allOf:
        - $ref: '#/components/schemas/InstanceFields'
        - type: object
          properties:
            Service: {type: string, description: The service's name.}
            PeerName: {type: string, description: Always empty.}
            CreateIndex: {$ref: '#/components/schemas/Index'}
            ModifyIndex: {$ref: '#/components/schemas/Index'}
    Service:
      description: An instance of a service in the catalog.
      allOf:
        - $ref: '#/components/schemas/ServiceFields'
        - type: object
          required: [ID, Service, Tags, Address, Port, Meta, Weights, EnableTagOverride, CreateIndex, ModifyIndex]
    ServiceAddress:
      description: An address of an instance.
      type: object
      required: [Address, Port]
      properties:
        Address: {type: string}
        Port: {type: integer, format: int64}
    Weights:
      description: An instance's weight in DNS SRV records, by its status. The default is 1 for both.
      type: object
      required: [Passing, Warning]
      properties:
        Passing: {type: integer, format: int64}
        Warning: {type: integer, format: int64}
    Proxy:
      description: The settings of a mesh proxy. Other fields are only stored.
      type: object
      additionalProperties: true
      properties:
        DestinationServiceName: {type: string, description: The service that it is a proxy for.}
    Connect:
      description: An instance's settings for a mesh. Other fields are only stored.
      type: object
      additionalProperties: true
      properties:
        Native: {type: boolean, description: Whether it is a mesh endpoint without a proxy.}
    CheckFields:
      description: The fields of a check.
      type: object
      properties:
        Node: {type: string}
        CheckID: {type: string, description: Unique on its node. The default is `Name`.}
        Name: {type: string}
        Status:
          type: string
          description: >-
            `passing`, `warning` or `critical`, though the catalog takes any text. Only `critical` ends sessions, and
            only `passing` and `warning` keep an instance in DNS. The default is `critical`.
        Notes: {type: string, description: A text for operators.}
        Output: {type: string, description: The output of its last run.}
        ServiceID:
          type: string
          description: Its instance. A check without one concerns the node, and so all its instances.
        ServiceName: {type: string}
        ServiceTags: {type: [array, 'null'], items: {type: string}}
        Type: {type: string, description: 'Such as `ttl`, `http` or `tcp`; or empty.'}
        Interval: {type: string, description: 'A duration, or empty.'}
        Timeout: {type: string, description: 'A duration, or empty.'}
        ExposedPort: {type: integer, format: int64, description: Only stored.}
        Definition:
          type: object
          additionalProperties: true
          description: How an external monitor should run it, with fields as in `CheckDefinition`. Only stored.
        CreateIndex: {$ref: '#/components/schemas/Index'}
        ModifyIndex: {$ref: '#/components/schemas/Index'}
    Check:
      description: A health check with its last result.
      allOf:
        - $ref: '#/components/schemas/CheckFields'
        - type: object
          required: [Node, CheckID, Name, Status, Notes, Output, ServiceID, ServiceName, ServiceTags, Type, ModifyIndex]
    InstanceHealth:
      description: An instance with its node, and the checks of both.
      type: object
      required: [Node, Service, Checks]
      properties:
        Node: {$ref: '#/components/schemas/Node'}
        Service: {$ref: '#/components/schemas/Service'}
        Checks: {type: array, items: {$ref: '#/components/schemas/Check'}}
    CatalogInstance:
      description: A `Node` and a `Service` in one object. The fields of the instance begin with `Service`.
      allOf:
        - $ref: '#/components/schemas/Indexes'
        - type: object
          required:
            [ID, Node, Address, Datacenter, TaggedAddresses, NodeMeta, ServiceID, ServiceName, ServiceTags,
             ServiceAddress, ServicePort, ServiceSocketPath, ServiceMeta, ServiceWeights, ServiceEnableTagOverride,
             ServiceKind, ServiceProxy, ServiceConnect]
          properties:
            ID: {type: string, description: The node's ID.}
            Node: {type: string}
            Address: {type: string, description: The node's address.}
            Datacenter: {type: string}
            TaggedAddresses: {$ref: '#/components/schemas/NodeAddresses'}
            NodeMeta: {$ref: '#/components/schemas/Metadata'}
            ServiceID: {type: string}
            ServiceName: {type: string}
            ServiceTags: {type: array, items: {type: string}}
            ServiceAddress: {type: string, description: Empty if it is the node's.}
            ServicePort: {type: integer, format: int64}
            ServiceSocketPath: {type: string}
            ServiceTaggedAddresses: {type: object, additionalProperties: {$ref: '#/components/schemas/ServiceAddress'}}
            ServiceMeta: {$ref: '#/components/schemas/Metadata'}
            ServiceWeights: {$ref: '#/components/schemas/Weights'}
            ServiceEnableTagOverride: {type: boolean}
            ServiceLocality: {$ref: '#/components/schemas/Locality'}
            ServiceKind: {type: string}
            ServiceProxy: {$ref: '#/components/schemas/Proxy'}
            ServiceConnect: {$ref: '#/components/schemas/Connect'}
    NodeServiceMap:
      description: A node with its instances by ID.
      type: object
      required: [Node, Services]
      properties:
        Node: {$ref: '#/components/schemas/Node'}
        Services: {type: object, additionalProperties: {$ref: '#/components/schemas/Service'}}
    NodeServiceList:
      description: A node with its instances.
      type: object
      required: [Node, Services]
      properties:
        Node: {oneOf: [{$ref: '#/components/schemas/Node'}, {type: 'null'}]}
        Services: {type: array, items: {$ref: '#/components/schemas/Service'}}
    CatalogRegistration:
      description: A node to create or replace. Its other instances and checks stay.
      type: object
      required: [Node]
      properties:
        Node: {type: string, description: Its name.}
        Address: {type: string, description: Required without `SkipNodeUpdate`.}
        ID: {type: string, description: A UUID.}
        Datacenter: {type: string}
        TaggedAddresses: {$ref: '#/components/schemas/NodeAddresses'}
        NodeMeta: {$ref: '#/components/schemas/Metadata'}
        Locality: {$ref: '#/components/schemas/Locality'}
        SkipNodeUpdate: {type: boolean, description: Leave the fields of an existing node as they are.}
        Service: {$ref: '#/components/schemas/ServiceFields'}
        Check: {$ref: '#/components/schemas/CheckFields'}
        Checks: {type: array, items: {$ref: '#/components/schemas/CheckFields'}}
    CatalogDeregistration:
      description: What to remove. With neither ID, it is the whole node, and its sessions end.
      type: object
      required: [Node]
      properties:
        Node: {type: string}
        ServiceID: {type: string}
        CheckID: {type: string}
        Datacenter: {type: string}
    HealthTotals:
      description: Numbers by status. An instance has the worst status of its own checks and its node's.
      type: object
      properties:
        InstanceCount: {type: integer, format: int64}
        InstancesPassing: {type: integer, format: int64}
        InstancesWarning: {type: integer, format: int64}
        InstancesCritical: {type: integer, format: int64}
        ChecksPassing: {type: integer, format: int64}
        ChecksWarning: {type: integer, format: int64}
        ChecksCritical: {type: integer, format: int64}
        FailingCheck: {$ref: '#/components/schemas/FailingCheck'}
    FailingCheck:
      description: One of the checks with the worst status, unless all pass. Each field has at most 200 bytes.
      type: object
      required: [Node, Name, Output]
      properties:
        Node: {type: string}
        Name: {type: string}
        Output: {type: string, description: The first line.}
    ServiceSummary:
      description: All instances of a service.
      allOf:
        - $ref: '#/components/schemas/HealthTotals'
        - type: object
          required: [Name, Datacenter, Tags, ExternalSources]
          properties:
            Name: {type: string}
            Kind: {type: string}
            Datacenter: {type: string}
            Tags: {type: [array, 'null'], items: {type: string}}
            ExternalSources:
              type: [array, 'null']
              items: {type: string}
              description: The values of their metadata `external-source`.
            Nodes: {type: array, items: {type: string}}
    NodeSummary:
      description: A node with its instances and checks, or with their totals.
      allOf:
        - $ref: '#/components/schemas/Node'
        - $ref: '#/components/schemas/HealthTotals'
        - type: object
          properties:
            Services: {type: array, items: {$ref: '#/components/schemas/Service'}}
            Checks: {type: array, items: {$ref: '#/components/schemas/Check'}}

    # -------------------------------- Agent
    ServiceDefinition:
      description: >-
        An instance for the agent. A check's default ID is `service:ID`, or with several, `service:ID:1` and so on.
      allOf:
        - $ref: '#/components/schemas/InstanceFields'
        - type: object
          required: [Name]
          properties:
            Name: {type: string, description: The service's name.}
            Check: {$ref: '#/components/schemas/CheckDefinition'}
            Checks: {type: array, items: {$ref: '#/components/schemas/CheckDefinition'}}
    CheckStatus:
      description: The result of a check.
      type: string
      enum: [passing, warning, critical]
    CheckDefinition:
      description: >-
        A check for the agent to run. Give `TTL`, `AliasService` or `AliasNode`, or else `Interval` with one of `HTTP`,
        `TCP`, `UDP`, `GRPC`, `H2PING` and `Args`.
      type: object
      properties:
        Name: {type: string, description: 'Required, except within a service.'}
        CheckID: {type: string, description: The default is `Name`.}
        ServiceID: {type: string, description: Its instance. Without one it is a check of the node.}
        Notes: {type: string}
        Status:
          $ref: '#/components/schemas/CheckStatus'
          description: The status before the first result. The default is `critical`.
        TTL:
          $ref: '#/components/schemas/Duration'
          description: The check turns critical unless the application updates it within this time.
        AliasService: {type: string, description: The check mirrors the health of the instance with this ID.}
        AliasNode:
          type: string
          description: >-
            The name of that instance's node, if it is not the agent's. Without `AliasService`, the check mirrors the
            health of this node. It is critical if the target does not exist, or if two reads in a row fail. It reads
            with the token of its registration, or else the agent's default token, which needs `node:read` and
            `service:read` on the target. Aliases with the same node and token share their blocking queries, and an agent
            refreshes at most 200 such groups in a second.
        Interval: {$ref: '#/components/schemas/Duration', description: 'The time between runs, at least `1s`.'}
        Timeout:
          $ref: '#/components/schemas/Duration'
          description: The longest time for a run. The default is 10 s, or 30 s for a script.
        HTTP: {type: string, description: 'A URL. A status of 2xx passes, 429 warns, and any other is critical.'}
        Method: {type: string, description: The default is `GET`.}
        Header: {type: object, additionalProperties: {type: array, items: {type: string}}}
        Body: {type: string}
        DisableRedirects: {type: boolean}
        TCP: {type: string, description: '`HOST:PORT` that must accept a connection.'}
        TCPUseTLS: {type: boolean}
        GRPC: {type: string, description: "`HOST:PORT` or `HOST:PORT/SERVICE` for gRPC's health protocol."}
        GRPCUseTLS: {type: boolean}
        UDP:
          type: string
          description: >-
            `HOST:PORT` that must not refuse an empty datagram. After a refusal, the checks of a remote host take turns
            of 1.5 s.
        H2PING: {type: string, description: '`HOST:PORT` that must acknowledge an HTTP/2 PING.'}
        H2PingUseTLS: {type: boolean, description: The default is `true`.}
        TLSServerName: {type: string}
        TLSSkipVerify: {type: boolean}
        Args:
          type: array
          items: {type: string}
          description: >-
            A program and its arguments. Exit code 0 passes, 1 warns, and any other is critical. It needs the setting
            `enable_script_checks`.
        SuccessBeforePassing: {type: integer, format: int64, description: Successes in a row before it passes.}
        FailuresBeforeWarning: {type: integer, format: int64, description: Failures in a row before it warns.}
        FailuresBeforeCritical: {type: integer, format: int64, description: Failures in a row before it is critical.}
        DeregisterCriticalServiceAfter:
          $ref: '#/components/schemas/Duration'
          description: Remove the instance once the check has been critical so long, at least `1m`.
        OutputMaxSize:
          type: integer
          format: int64
          description: The most output to keep, in bytes. The default is 4,096.
    CheckUpdate:
      description: A result for a TTL check.
      type: object
      required: [Status]
      properties:
        Status: {$ref: '#/components/schemas/CheckStatus'}
        Output: {type: string}
    AgentService:
      description: An instance as its agent has it.
      allOf:
        - $ref: '#/components/schemas/InstanceFields'
        - type: object
          required: [Service, Datacenter]
          properties:
            Service: {type: string, description: The service's name.}
            Datacenter: {type: string}
            ContentHash: {type: string, description: Changes with the definition.}
    LocalHealth:
      description: An instance of the agent with its checks.
      type: object
      required: [AggregatedStatus, Service, Checks]
      properties:
        AggregatedStatus: {type: string, description: '`passing`, `warning`, `critical` or `maintenance`.'}
        Service: {oneOf: [{$ref: '#/components/schemas/AgentService'}, {type: 'null'}]}
        Checks: {type: [array, 'null'], items: {$ref: '#/components/schemas/Check'}}
    AgentToken:
      description: A token for the agent.
      type: object
      required: [Token]
      properties:
        Token: {type: string, description: Its secret; empty for none.}
    Agent:
      description: An agent's own description.
      type: object
      required: [Config, Member, Meta, DebugConfig, Stats, Coord, xDS]
      properties:
        Config: {$ref: '#/components/schemas/AgentIdentity'}
        Member: {$ref: '#/components/schemas/Member'}
        Meta: {$ref: '#/components/schemas/Metadata'}
        DebugConfig:
          type: object
          additionalProperties: true
          description: Addresses, ports and other settings in effect, for diagnosis.
        Stats:
          type: object
          additionalProperties: {type: object, additionalProperties: {type: string}}
          description: What `curia info` shows, by group and name.
        Coord: {$ref: '#/components/schemas/Coordinate'}
        xDS: {type: [object, 'null'], description: Always `null`.}
    Readiness:
      description: Whether an agent is ready.
      type: object
      required: [Ready, Reason]
      properties:
        Ready: {type: boolean}
        Reason: {type: string, description: Why the agent is not ready; empty if it is.}
    AgentIdentity:
      description: An agent's names and role.
      type: object
      required: [NodeName, NodeID, Datacenter, PrimaryDatacenter, Server, Version, Revision, BuildDate]
      properties:
        NodeName: {type: string}
        NodeID: {type: string}
        Datacenter: {type: string}
        PrimaryDatacenter: {type: string}
        Server: {type: boolean, description: False for a client agent.}
        Version: {type: string, description: The version of Consul's API that it serves.}
        Revision: {type: string, description: 'The commit of the build, or empty.'}
        BuildDate: {type: string, description: 'The time of that commit, or one in 1970.'}
    Version:
      description: The version of an agent.
      type: object
      required: [Curia, HumanVersion, SHA, BuildDate, FIPS]
      properties:
        Curia: {type: string, description: curia's version.}
        HumanVersion: {type: string, description: The version of Consul's API that it serves.}
        SHA: {type: string, description: 'The commit of the build, or empty.'}
        BuildDate: {type: string, description: 'The time of that commit, or one in 1970.'}
        FIPS: {type: string, description: Always empty.}
    Host:
      description: A machine, for diagnosis.
      type: object
      required: [Host, CPU, Memory, Disk, CollectionTime, Errors]
      properties:
        Host:
          type: object
          additionalProperties: true
          description: Its `hostname`, `os`, `kernelVersion`, `kernelArch` and `uptime` in seconds.
        CPU:
          type: array
          items: {type: object, additionalProperties: true}
          description: Each processor's model and speed.
        Memory:
          type: object
          additionalProperties: {type: integer, format: int64}
          description: The `total`, `available` and `free` bytes.
        Disk:
          type: [object, 'null']
          additionalProperties: true
          description: The data directory's file system, with its `total`, `free` and `used` bytes.
        CollectionTime: {type: integer, format: int64, description: Unix time in nanoseconds.}
        Errors: {type: [array, 'null'], items: {type: string}, description: Always `null`.}
    Metrics:
      description: The metrics of one interval. `metrics.md` in the manual explains the names.
      type: object
      required: [Timestamp, Gauges, Counters, Samples, Points]
      properties:
        Timestamp: {type: string}
        Gauges: {type: array, items: {$ref: '#/components/schemas/Gauge'}}
        Counters: {type: array, items: {$ref: '#/components/schemas/Sample'}}
        Samples: {type: array, items: {$ref: '#/components/schemas/Sample'}, description: 'Timers, in milliseconds.'}
        Points: {type: array, items: {type: number}, description: Always empty.}
    Gauge:
      description: A current value.
      type: object
      required: [Name, Labels, Value]
      properties:
        Name: {type: string}
        Labels: {type: object, additionalProperties: {type: string}}
        Value: {type: number}
    Sample:
      description: The statistics of the values in an interval.
      type: object
      required: [Name, Labels, Count, Sum, Rate, Min, Max, Mean, Stddev]
      properties:
        Name: {type: string}
        Labels: {type: object, additionalProperties: {type: string}}
        Count: {type: integer, format: int64}
        Sum: {type: number}
        Rate: {type: number, description: '`Sum` per second.'}
        Min: {type: number}
        Max: {type: number}
        Mean: {type: number}
        Stddev: {type: number}
    Authorities:
      description: The certificate authority of `auto_encrypt`.
      type: object
      required: [ActiveRootID, TrustDomain, Roots]
      properties:
        ActiveRootID: {type: string}
        TrustDomain: {type: string, description: Always empty.}
        Roots: {type: array, items: {$ref: '#/components/schemas/Authority'}}
    Authority:
      description: A CA certificate.
      type: object
      required: [ID, Name, RootCert, Active]
      properties:
        ID: {type: string}
        Name: {type: string}
        RootCert: {type: string, description: In PEM format.}
        Active: {type: boolean}

    # -------------------------------- Monitoring
    ClusterStatus:
      description: The condition of the cluster. A figure is `null` if it is unknown.
      type: object
      required: [Verdict, Summary, AnsweredBy, Leader, Voters, VotersResponding, Quorum, Problems, Servers]
      properties:
        Verdict: {type: string, enum: [healthy, warning, critical], description: The worst severity of a problem.}
        Summary: {type: string, description: One line.}
        AnsweredBy: {type: string, description: A server's name.}
        TimeMs: {type: integer, format: int64, description: 'The clock of that server, as Unix time in milliseconds.'}
        Leader: {type: string, description: The name of shard 0's leader; empty for none.}
        Voters: {type: [integer, 'null'], format: int64}
        VotersResponding: {type: [integer, 'null'], format: int64}
        Quorum: {type: [integer, 'null'], format: int64, description: The voters that a write needs.}
        Hold: {$ref: '#/components/schemas/Hold'}
        Insecure:
          type: array
          items: {$ref: '#/components/schemas/InsecureSetting'}
          description: Absent if there are none. They do not affect the verdict.
        Problems: {type: array, items: {$ref: '#/components/schemas/Problem'}, description: The critical ones first.}
        Recommendations:
          type: array
          items: {$ref: '#/components/schemas/Recommendation'}
          description: Absent if there are none. They do not affect the verdict.
        Servers:
          type: array
          items: {$ref: '#/components/schemas/ServerStatus'}
          description: All servers, also silent ones.
    InsecureSetting:
      description: A setting that gives up a safe default.
      type: object
      required: [Setting, Agents]
      properties:
        Setting: {type: string, description: 'Its key, or what it exposes.'}
        Agents: {type: array, items: {type: string}, description: The names of the agents that have it.}
    Hold:
      description: Present while a server holds the feature level.
      type: object
      required: [FeatureLevel, Servers, Waiting]
      properties:
        FeatureLevel: {type: integer, format: int64, description: The cluster's level.}
        Servers: {type: array, items: {type: string}, description: The names of the servers that hold it.}
        Waiting: {type: array, items: {type: string}, description: The features that the end of the hold switches on.}
    Problem:
      description: Something that needs an operator.
      type: object
      required: [Kind, Severity, Server, Value, Unit, Message, Remedy]
      properties:
        Kind:
          type: string
          description: Such as `no-leader`. `monitoring.md` in the manual lists all. Show an unknown one by its message.
        Severity: {type: string, enum: [warning, critical]}
        Server: {type: string, description: 'A server, or the client agent that was asked; empty for the whole cluster.'}
        Value: {type: [number, 'null'], description: The figure that shows the problem.}
        Unit:
          type: string
          description: >-
            `ms`, `bytes`, `percent`, `seconds`, `servers`, `agents`, `shards`, `writes`, `requests`, `elections`, `events`,
            `files`, `registrations`, or empty.
        Message: {type: string}
        Remedy: {type: string}
        Client: {$ref: '#/components/schemas/Client', description: Only for `heavy-client`.}
    Recommendation:
      description: A change that would raise the capacity of a cluster with several shards.
      type: object
      required: [Kind, Server, Message, Remedy]
      properties:
        Kind: {type: string, description: '`unused-executors` or `hot-shard`. Show an unknown one by its message.'}
        Server: {type: string, description: Empty for the whole cluster.}
        Message: {type: string}
        Remedy: {type: string}
    ServerStatus:
      description: The condition of a server. A figure is `null` if it is unknown.
      type: object
      required:
        [Name, Address, Voter, Version, State, Verdict, FlushMs, RoundTripMs, StateAgeMs, StateBytes,
         StateCapacityBytes, DiskFreeBytes, CertificateExpirySeconds]
      properties:
        Name: {type: string}
        Address: {type: string}
        Voter: {type: boolean}
        Version: {type: [string, 'null']}
        State:
          type: string
          enum: [leader, follower, no-leader, refused, unreachable, unknown]
          description: 'Its state in shard 0; `unknown` if it responds, but its version lacks this report.'
        ShardsLed:
          type: array
          items: {type: integer, format: int64}
          description: The shards that it leads. Absent if the cluster has only one.
        Verdict: {type: string, enum: [healthy, warning, critical, unknown]}
        FlushMs: {type: [number, 'null'], description: The median time of a durable write to its log in the last 10 s.}
        RoundTripMs: {type: [number, 'null'], description: The network's delay to other servers.}
        StateAgeMs:
          type: [integer, 'null']
          format: int64
          description: The time since it last had all that the leader had committed.
        StateBytes: {type: [integer, 'null'], format: int64, description: The memory of its data.}
        StateCapacityBytes: {type: [integer, 'null'], format: int64, description: What its data may take.}
        DiskFreeBytes: {type: [integer, 'null'], format: int64}
        CertificateExpirySeconds:
          type: [integer, 'null']
          format: int64
          description: The time until the first of its certificates or their CAs expires.
    ClusterEvents:
      description: Recent cluster events.
      type: object
      required: [Events, Unreachable]
      properties:
        Events: {type: array, items: {$ref: '#/components/schemas/ClusterEvent'}, description: Newest first.}
        Unreachable: {$ref: '#/components/schemas/Unreachable'}
    ClusterEvent:
      description: Something that happened once or repeatedly. Only `delete-tree` has the optional fields.
      type: object
      required: [Kind, Message, Time, FirstTime, Count, Server, Node]
      properties:
        Kind:
          type: string
          description: >-
            `election`, `quorum`, `join`, `leave`, `node-failed`, `node-recovered`, `restore`, `feature-level`,
            `refusal` (of writes, for lack of disk space or memory) or `delete-tree`. Show any other by its message.
        Message: {type: string}
        Time: {type: string, format: date-time, description: The last occurrence.}
        FirstTime: {type: string, format: date-time}
        Count: {type: integer, format: int64}
        Server: {type: string, description: The server that recorded it.}
        Node: {type: string, description: 'The node that it concerns, or empty.'}
        Prefix: {type: string, description: The deleted prefix.}
        PrefixTruncated: {type: boolean, description: Whether `Prefix` is only its first 512 bytes.}
        AccessorID: {type: string, description: 'The token that deleted it, or empty.'}
        Address: {type: string, description: Where the request came from.}
    Client:
      description: One token at one address.
      type: object
      required: [AccessorID, Address, Route]
      properties:
        AccessorID: {type: string, description: 'Empty without a valid token, or if the caller may not see it.'}
        Address: {type: string, description: 'For a forwarded request, that of the client agent.'}
        Route: {type: string, description: The route with most of its requests.}
    ClientLoads:
      description: The heaviest clients.
      type: object
      required: [Clients, Unreachable]
      properties:
        Clients:
          type: array
          items: {$ref: '#/components/schemas/ClientLoad'}
          description: At most 50, by falling `WorkMs`.
        Unreachable: {$ref: '#/components/schemas/Unreachable'}
    ClientLoad:
      description: What a client caused in the last minute.
      allOf:
        - $ref: '#/components/schemas/Client'
        - type: object
          required: [Description, WorkMs, Requests, Reads, Writes, ReceivedBytes, SentBytes, Watchers]
          properties:
            Description: {type: string, description: That of its token.}
            WorkMs: {type: number, description: The time that the servers worked on its requests.}
            Requests: {type: integer, format: int64}
            Reads: {type: integer, format: int64}
            Writes: {type: integer, format: int64}
            ReceivedBytes: {type: integer, format: int64, description: From the client.}
            SentBytes: {type: integer, format: int64, description: To the client.}
            Watchers: {type: integer, format: int64, description: Its blocking queries and watches now.}
    ServerList:
      description: The servers' resources.
      type: object
      required: [Servers, Unreachable]
      properties:
        Servers: {type: array, items: {$ref: '#/components/schemas/ServerResources'}}
        Unreachable: {$ref: '#/components/schemas/Unreachable'}
    ServerResources:
      description: The resources of a server. A limit of 0 means none.
      type: object
      required:
        [Name, Version, UptimeSeconds, MemoryBytes, MemoryLimitBytes, StateBytes, StateCapacityBytes, BudgetBytes,
         BudgetUsedBytes, DiskFreeBytes, FlushMs, LongestTurnMs]
      properties:
        Name: {type: string}
        Version: {type: string}
        UptimeSeconds: {type: integer, format: int64}
        MemoryBytes: {type: integer, format: int64, description: Its resident memory.}
        MemoryLimitBytes: {type: integer, format: int64}
        StateBytes: {type: integer, format: int64, description: The memory of its data.}
        StateCapacityBytes: {type: integer, format: int64, description: The limit on that.}
        BudgetBytes:
          type: integer
          format: int64
          description: The limit on memory for requests, responses and caches.
        BudgetUsedBytes:
          type: object
          additionalProperties: {type: integer, format: int64}
          description: What each kind takes of that.
        DiskFreeBytes: {type: [integer, 'null'], format: int64}
        FlushMs: {type: [number, 'null'], description: The median time of a durable write to its log in the last 10 s.}
        LongestTurnMs: {type: number, description: The longest round of an event loop in the last one to two minutes.}
    ClientAgents:
      description: The client agents of the datacenter.
      type: object
      required: [Clients, Unreachable]
      properties:
        Clients: {type: array, items: {$ref: '#/components/schemas/ClientAgent'}}
        Unreachable: {$ref: '#/components/schemas/Unreachable'}
    ClientAgent:
      description: A client agent.
      type: object
      required: [Name, Address, Status, Server, Version]
      properties:
        Name: {type: string}
        Address: {type: string}
        Status: {type: string, enum: [alive, failed]}
        Server: {type: string, description: 'The server that receives its heartbeats, or empty.'}
        Version: {type: string, description: Empty if it is unknown.}
    RaftActivity:
      description: The answering server's position in shard 0's log, and recent measurements.
      type: object
      required: [Node, Leader, Term, LastIndex, CommitIndex, AppliedIndex, Shards, MeasuredOn, Points]
      properties:
        Node: {type: string, description: The answering server.}
        Leader: {type: string, description: 'A node name, or empty.'}
        Term: {type: integer, format: int64, description: Rises with each election.}
        LastIndex: {$ref: '#/components/schemas/Index'}
        CommitIndex: {$ref: '#/components/schemas/Index'}
        AppliedIndex: {$ref: '#/components/schemas/Index'}
        Shards: {type: array, items: {$ref: '#/components/schemas/ShardActivity'}}
        MeasuredOn: {type: string, description: The servers that measured the points; normally the leader.}
        Points: {type: array, items: {$ref: '#/components/schemas/ActivityPoint'}}
    ShardActivity:
      description: The position of a shard, which is a part of the keyspace with its own log and leader.
      type: object
      required: [Shard, Leader, Term, CommitIndex]
      properties:
        Shard: {type: integer, format: int64}
        Leader: {type: string}
        Term: {type: integer, format: int64}
        CommitIndex: {$ref: '#/components/schemas/Index'}
    ActivityPoint:
      description: One second. Percentiles are in milliseconds, and `null` without a sample.
      type: object
      required: [Time, Commits, LedCommits, CommitP50, CommitP99, FlushP50, FlushP99]
      properties:
        Time: {type: integer, format: int64, description: 'Its end, as Unix time.'}
        Commits: {type: integer, format: int64, description: 'In shard 0; with `cluster`, in all shards.'}
        LedCommits: {type: integer, format: int64, description: In all shards that the server leads.}
        CommitP50: {type: [number, 'null'], description: From a proposal to its quorum.}
        CommitP99: {type: [number, 'null']}
        FlushP50: {type: [number, 'null'], description: A durable write to the log.}
        FlushP99: {type: [number, 'null']}
    CatalogUsage:
      description: The size of the catalog.
      allOf:
        - $ref: '#/components/schemas/ReadInfo'
        - type: object
          required: [Usage]
          properties:
            Usage:
              type: object
              additionalProperties: {$ref: '#/components/schemas/CatalogCounts'}
              description: By datacenter.
    CatalogCounts:
      description: The size of one datacenter's catalog.
      type: object
      required: [Nodes, Services, ServiceInstances, ConnectServiceInstances, BillableServiceInstances]
      properties:
        Nodes: {type: integer, format: int64}
        Services: {type: integer, format: int64}
        ServiceInstances: {type: integer, format: int64}
        ConnectServiceInstances:
          type: object
          additionalProperties: {type: integer, format: int64}
          description: The mesh's instances by kind.
        BillableServiceInstances:
          type: integer
          format: int64
          description: The instances without proxies, gateways and the servers' own service.

    # -------------------------------- Membership
    Member:
      description: An agent. The protocol and delegate versions are constants for Consul's clients.
      type: object
      required:
        [Name, Addr, Port, Status, Tags, ProtocolMin, ProtocolMax, ProtocolCur, DelegateMin, DelegateMax, DelegateCur]
      properties:
        Name: {type: string}
        Addr: {type: string}
        Port: {type: integer, format: int64}
        Status: {type: integer, format: int64, description: '1 for alive, 3 for left, 4 for failed.'}
        Tags:
          type: object
          additionalProperties: {type: string}
          description: >-
            `role` is `consul` for a server and `node` for a client agent. `dc` is its datacenter, and `id` its node ID.
        ProtocolMin: {type: integer, format: int64}
        ProtocolMax: {type: integer, format: int64}
        ProtocolCur: {type: integer, format: int64}
        DelegateMin: {type: integer, format: int64}
        DelegateMax: {type: integer, format: int64}
        DelegateCur: {type: integer, format: int64}
    RaftConfiguration:
      description: The servers that replicate the log.
      type: object
      required: [Servers, Index]
      properties:
        Servers: {type: array, items: {$ref: '#/components/schemas/RaftServer'}}
        Index: {$ref: '#/components/schemas/Index', description: The last change of this list.}
    RaftServer:
      description: A voter or non-voter.
      type: object
      required: [ID, Node, Address, Leader, Voter, ProtocolVersion, LastIndex]
      properties:
        ID: {type: string, description: Its node ID.}
        Node: {type: string}
        Address: {type: string}
        Leader: {type: boolean}
        Voter: {type: boolean}
        ProtocolVersion: {type: string, description: Always `3`.}
        LastIndex: {$ref: '#/components/schemas/Index', description: The end of its log; 0 unless the leader answers.}
    Transfer:
      description: A change of leader.
      type: object
      required: [Success]
      properties:
        Success: {type: boolean, description: Always true.}
    StopVerdict:
      description: Whether a server may stop.
      type: object
      required: [Node, Safe, Reason]
      properties:
        Node: {type: string}
        Safe: {type: boolean}
        Reason: {type: string}
    AutopilotConfiguration:
      description: Autopilot's settings.
      type: object
      properties:
        CleanupDeadServers: {type: boolean, description: Whether to remove failed servers.}
        MinQuorum: {type: integer, format: int64, description: The fewest voters that such a removal may leave.}
        LastContactThreshold:
          $ref: '#/components/schemas/Duration'
          description: A server that is silent for longer is unhealthy.
        MaxTrailingLogs: {type: integer, format: int64, description: A server that lacks more log entries is unhealthy.}
        ServerStabilizationTime:
          $ref: '#/components/schemas/Duration'
          description: How long a new server must be healthy before it votes.
        RedundancyZoneTag:
          type: string
          description: The key of node metadata that names a server's zone. Each zone gets one voter.
        DisableUpgradeMigration: {type: boolean, description: Do not move the votes to servers of a newer version.}
        UpgradeVersionTag: {type: string, description: The key of node metadata that replaces the version for that.}
        CreateIndex: {$ref: '#/components/schemas/Index'}
        ModifyIndex: {$ref: '#/components/schemas/Index'}
    AutopilotServer:
      description: A server as the leader sees it.
      type: object
      required: [ID, Name, Address, Version, Healthy, StableSince, LastContact, LastTerm, LastIndex]
      properties:
        ID: {type: string, description: Its node ID.}
        Name: {type: string}
        Address: {type: string}
        Version: {type: string, description: The version of Consul's API that it serves.}
        Healthy: {type: boolean}
        StableSince: {type: string, format: date-time, description: The last change of `Healthy`.}
        LastContact: {$ref: '#/components/schemas/Duration'}
        LastTerm: {type: integer, format: int64}
        LastIndex: {$ref: '#/components/schemas/Index'}
        NoVoteReason: {type: string, description: Set for a non-voter that is too small for the data.}
    AutopilotHealth:
      description: The servers' health.
      type: object
      required: [Healthy, FailureTolerance, Servers]
      properties:
        Healthy: {type: boolean}
        FailureTolerance: {type: integer, format: int64, description: How many more voters may fail.}
        Servers: {type: array, items: {$ref: '#/components/schemas/ServerHealth'}}
    ServerHealth:
      description: A server's health.
      allOf:
        - $ref: '#/components/schemas/AutopilotServer'
        - type: object
          required: [SerfStatus, Leader, Voter]
          properties:
            SerfStatus: {type: string, enum: [alive, failed]}
            Leader: {type: boolean}
            Voter: {type: boolean}
    AutopilotState:
      description: Autopilot's view. It names servers by their node IDs.
      type: object
      required: [Healthy, FailureTolerance, OptimisticFailureTolerance, FeatureLevel, Leader, Voters, Servers, Upgrade]
      properties:
        Healthy: {type: boolean}
        FailureTolerance: {type: integer, format: int64, description: How many more voters may fail at once.}
        OptimisticFailureTolerance:
          type: integer
          format: int64
          description: How many may fail one by one, as non-voters replace them.
        FeatureLevel:
          type: integer
          format: int64
          description: Rises once all servers support a newer set of commands.
        Leader: {type: string}
        Voters: {type: array, items: {type: string}}
        ReadReplicas: {type: array, items: {type: string}, description: The servers that never vote.}
        Servers: {type: object, additionalProperties: {$ref: '#/components/schemas/ServerState'}}
        RedundancyZones: {type: object, additionalProperties: {$ref: '#/components/schemas/RedundancyZone'}}
        Upgrade: {$ref: '#/components/schemas/Upgrade'}
    ServerState:
      description: A server's role.
      allOf:
        - $ref: '#/components/schemas/AutopilotServer'
        - type: object
          required: [NodeStatus, Status, NodeType, ReadReplica, Meta, FeatureLevel]
          properties:
            NodeStatus: {type: string, enum: [alive, failed]}
            Status: {type: string, enum: [leader, voter, non-voter]}
            NodeType:
              type: string
              enum: [voter, read-replica, zone-voter, zone-extra-voter, zone-standby]
              description: The role that autopilot intends.
            ReadReplica: {type: boolean}
            Meta: {$ref: '#/components/schemas/Metadata'}
            FeatureLevel: {type: integer, format: int64, description: The highest that its build and its hold allow.}
            CuriaVersion: {type: string}
            RedundancyZone: {type: string}
            UpgradeVersion: {type: string}
    RedundancyZone:
      description: Servers that stand in for each other.
      type: object
      required: [Servers, Voters, FailureTolerance]
      properties:
        Servers: {type: array, items: {type: string}}
        Voters: {type: array, items: {type: string}}
        FailureTolerance: {type: integer, format: int64}
    Upgrade:
      description: The move of the votes to a newer version.
      allOf:
        - $ref: '#/components/schemas/ServersByVersion'
        - type: object
          required: [Status]
          properties:
            Status: {type: string, description: Its step; `idle` or `disabled` if none is under way.}
            TargetVersion: {type: string}
            RedundancyZones: {type: object, additionalProperties: {$ref: '#/components/schemas/ServersByVersion'}}
    ServersByVersion:
      description: Node IDs by version and role. Empty lists are absent.
      type: object
      properties:
        TargetVersionVoters: {type: array, items: {type: string}}
        TargetVersionNonVoters: {type: array, items: {type: string}}
        TargetVersionReadReplicas: {type: array, items: {type: string}}
        OtherVersionVoters: {type: array, items: {type: string}}
        OtherVersionNonVoters: {type: array, items: {type: string}}
        OtherVersionReadReplicas: {type: array, items: {type: string}}

    # -------------------------------- ACLs
    Stored:
      description: What the server adds to an object.
      type: object
      properties:
        CreateIndex: {$ref: '#/components/schemas/Index', readOnly: true}
        ModifyIndex: {$ref: '#/components/schemas/Index', readOnly: true}
    Grants:
      description: The sources of the permissions of a token or role. Empty lists are absent.
      type: object
      properties:
        Policies: {type: array, items: {$ref: '#/components/schemas/Link'}}
        ServiceIdentities: {type: array, items: {$ref: '#/components/schemas/ServiceIdentity'}}
        NodeIdentities: {type: array, items: {$ref: '#/components/schemas/NodeIdentity'}}
        TemplatedPolicies: {type: array, items: {$ref: '#/components/schemas/TemplatedPolicy'}}
    Link:
      description: A policy or role. A request needs one of the fields.
      type: object
      properties:
        ID: {type: string}
        Name: {type: string}
    ServiceIdentity:
      description: Allows registering a service, and reading all services and nodes.
      type: object
      required: [ServiceName]
      properties:
        ServiceName: {type: string}
        Datacenters: {type: array, items: {type: string}, description: Where it applies. The default is everywhere.}
    NodeIdentity:
      description: Allows registering a node, and reading all services.
      type: object
      required: [NodeName, Datacenter]
      properties:
        NodeName: {type: string}
        Datacenter: {type: string, description: Where it applies.}
    TemplatedPolicy:
      description: A template with its variable.
      type: object
      required: [TemplateName]
      properties:
        TemplateName: {type: string}
        TemplateID: {type: string, readOnly: true}
        TemplateVariables: {$ref: '#/components/schemas/TemplateVariables'}
        Datacenters: {type: array, items: {type: string}, description: Where it applies. The default is everywhere.}
    TemplateVariables:
      description: The variable of a template.
      type: object
      properties:
        name: {type: string, description: The name of the service or node.}
    Token:
      description: A token. Its IDs, `Local` and expiry are fixed at its creation.
      allOf:
        - $ref: '#/components/schemas/Grants'
        - $ref: '#/components/schemas/Stored'
        - $ref: '#/components/schemas/TokenExpansion'
        - type: object
          properties:
            AccessorID: {type: string, description: Its public name as a UUID. The default is random.}
            SecretID: {type: string, description: 'What requests present, or `<hidden>`. The default is a random UUID.'}
            ID: {type: string, readOnly: true, description: 'Only from a bootstrap: the secret again.'}
            Description: {type: string}
            Roles: {type: array, items: {$ref: '#/components/schemas/Link'}}
            Local: {type: boolean, description: Whether it is valid only in this datacenter.}
            ExpirationTime: {type: string, format: date-time}
            ExpirationTTL:
              $ref: '#/components/schemas/Duration'
              description: 'In a request: sets `ExpirationTime` from now, at least `1m`.'
            AuthMethod: {type: string, readOnly: true, description: The method whose login created it.}
            CreateTime: {type: string, format: date-time, readOnly: true}
            Hash: {type: string, readOnly: true, description: Changes with the content.}
    TokenExpansion:
      description: What the parameter `expanded` adds to a token.
      type: object
      properties:
        ExpandedPolicies: {type: array, items: {$ref: '#/components/schemas/Policy'}, readOnly: true}
        ExpandedRoles: {type: array, items: {$ref: '#/components/schemas/Role'}, readOnly: true}
        AgentACLDefaultPolicy: {type: string, enum: [allow, deny], readOnly: true}
        AgentACLDownPolicy:
          type: string
          readOnly: true
          description: What the agent does if it cannot look up a token.
        ResolvedByAgent: {type: string, readOnly: true}
        NamespaceDefaultPolicyIDs: {type: [array, 'null'], items: {type: string}, readOnly: true, description: Always `null`.}
        NamespaceDefaultRoleIDs: {type: [array, 'null'], items: {type: string}, readOnly: true, description: Always `null`.}
    BootstrapRequest:
      description: The first token.
      type: object
      properties:
        BootstrapSecret: {type: string, description: Its secret as a UUID. The default is random.}
    CloneRequest:
      description: What differs in the copy.
      type: object
      properties:
        Description: {type: string}
    Resource:
      description: What a rule is about.
      type: string
      enum:
        [acl, agent, event, identity, intention, key, keyring, mesh, node, operator, peering, query, service, session]
    Explanation:
      description: A token's access to a resource.
      type: object
      required: [Resource, Name, Allowed, Rule, Sources, DefaultPolicy]
      properties:
        Resource: {$ref: '#/components/schemas/Resource'}
        Name: {type: string}
        Allowed:
          type: object
          additionalProperties: {type: boolean}
          description: For `read` and `write`, and for `list` where that is enforced.
        Rule: {type: [string, 'null'], description: The deciding rule; `null` if the default policy decides.}
        Sources: {type: array, items: {$ref: '#/components/schemas/RuleSource'}}
        DefaultPolicy: {type: string, enum: [allow, deny]}
    RuleSource:
      description: A policy or identity that has the deciding rule.
      type: object
      required: [Kind, Name]
      properties:
        Kind: {type: string, enum: [policy, templated-policy, service-identity, node-identity]}
        Name: {type: string}
        ID: {type: string, description: Of a policy.}
        Roles: {type: array, items: {type: string}, description: The token's roles that have the policy.}
    Policy:
      description: A named set of rules.
      allOf:
        - $ref: '#/components/schemas/Stored'
        - type: object
          required: [Name]
          properties:
            ID: {type: string, readOnly: true}
            Name: {type: string, description: 'Up to 128 letters, digits, `-` and `_`, with at most one `/`. It does not begin with `/` or `builtin/`.'}
            Description: {type: string}
            Rules:
              type: string
              description: >-
                In HCL or JSON. `key "a" { policy = "read" }` is about one name, and `key_prefix` about all that begin
                with it; likewise `agent`, `event`, `node`, `query`, `service` and `session`. An exact name wins, then
                the longest prefix. `acl`, `mesh` and `operator` have no names, as in `operator = "read"`. The levels
                are `deny`, `read`, `list` for keys, and `write`.
            Datacenters:
              type: [array, 'null']
              items: {type: string}
              description: Where it applies. The default is everywhere.
            Hash: {type: string, readOnly: true, description: Changes with the content.}
    Role:
      description: A named set of policies and identities.
      allOf:
        - $ref: '#/components/schemas/Grants'
        - $ref: '#/components/schemas/Stored'
        - type: object
          required: [Name]
          properties:
            ID: {type: string, readOnly: true}
            Name: {type: string}
            Description: {type: string}
            Hash: {type: string, readOnly: true, description: Changes with the content.}
    PolicyTemplate:
      description: A built-in template of a policy.
      type: object
      required: [TemplateName, Description, Template, Schema]
      properties:
        TemplateName: {type: string}
        Description: {type: string}
        Template: {type: string, description: 'Its rules, with placeholders.'}
        Schema: {type: string, description: 'The JSON Schema of its variables, or empty.'}
    LoginRequest:
      description: A login.
      type: object
      required: [AuthMethod, BearerToken]
      properties:
        AuthMethod: {type: string, description: The method's name.}
        BearerToken: {type: string, description: The JWT.}
        Meta: {type: object, additionalProperties: {type: string}, description: Pairs for the token's description.}
    AuthMethod:
      description: A trusted issuer of JWTs. Deleting it also deletes its binding rules and tokens.
      allOf:
        - $ref: '#/components/schemas/Stored'
        - type: object
          required: [Name, Type]
          properties:
            Name: {type: string, description: 'Up to 128 letters, digits, `-` and `_`.'}
            Type: {type: string, description: Only `jwt` is supported.}
            DisplayName: {type: string}
            Description: {type: string}
            MaxTokenTTL:
              $ref: '#/components/schemas/Duration'
              description: The lifetime of its tokens, at least `1m`. By default they last until the logout.
            TokenLocality:
              type: string
              enum: [local, global]
              description: Whether its tokens are valid in other datacenters too. The default is `local`.
            Config: {$ref: '#/components/schemas/JwtConfig'}
    JwtConfig:
      description: |-
        How JWTs are verified. Give one of `JWKSURL`, `OIDCDiscoveryURL` and `JWTValidationPubKeys`. A server fetches the
        keys every 5 minutes, and when none verifies a JWT. If that fails, it keeps the previous ones.

        A JWT needs at least one of `iat`, `nbf` and `exp`. The algorithms are `RS256`, `RS384`, `RS512`, `PS256`,
        `PS384`, `PS512`, `ES256`, `ES384` and `EdDSA`. An RSA key must have 2,048 to 8,192 bits.
      type: object
      properties:
        JWKSURL: {type: string, description: The URL of a JWK set.}
        JWKSCACert: {type: string, description: "The CAs to trust for it, in PEM format. The default is the system's."}
        OIDCDiscoveryURL:
          type: string
          description: An issuer with a discovery document. `iss` must equal it, `exp` is required, and no leeway applies.
        OIDCDiscoveryCACert: {type: string, description: 'The CAs to trust for it, in PEM format.'}
        JWTSupportedAlgs:
          type: array
          items: {type: string}
          description: The algorithms to allow for that issuer. The default is the issuer's list, or else `RS256`.
        JWTValidationPubKeys: {type: array, items: {type: string}, description: Public keys in PEM format.}
        BoundIssuer: {type: string, description: The required `iss`.}
        BoundAudiences:
          type: array
          items: {type: string}
          description: '`aud` must include one of these. Without any, the JWT must have no audience.'
        ClaimMappings:
          type: object
          additionalProperties: {type: string}
          description: >-
            Maps claims, by name or JSON pointer, to names that binding rules read as `value.NAME`. Numbers and booleans
            become strings.
        ListClaimMappings:
          type: object
          additionalProperties: {type: string}
          description: The same for lists, read as `list.NAME`.
        ExpirationLeeway:
          $ref: '#/components/schemas/Duration'
          description: How long a JWT without `exp` lasts. The default is `150s`.
        NotBeforeLeeway:
          $ref: '#/components/schemas/Duration'
          description: How long before `exp` a JWT without `iat` and `nbf` is valid. The default is `150s`.
        ClockSkewLeeway:
          $ref: '#/components/schemas/Duration'
          description: The tolerance for all times. The default is `60s`.
    BindingRule:
      description: What a login is granted.
      allOf:
        - $ref: '#/components/schemas/Stored'
        - type: object
          required: [AuthMethod, BindType, BindName]
          properties:
            ID: {type: string, readOnly: true}
            Description: {type: string}
            AuthMethod: {type: string, description: The method's name. It cannot be changed.}
            Selector:
              type: string
              description: >-
                A `filter` expression such as `"ops" in list.groups`; empty for every login. For a missing claim, `!=`,
                `not in`, `not matches` and `is empty` are true, and both `matches` and `not (… matches …)` are false.
            BindType: {type: string, enum: [service, node, role, policy, templated-policy]}
            BindName:
              type: string
              description: The name of that identity, role or policy. `${value.NAME}` is replaced by the claim.
            BindVars: {$ref: '#/components/schemas/TemplateVariables'}

    # -------------------------------- Replication
    AclModeRequest:
      type: object
      required: [Mode]
      properties:
        Mode: {type: string, description: '`off`, `allow` or `deny`.'}

    AclMode:
      description: Each agent enforces the stricter of `Mode` and its own configuration.
      type: object
      required: [Mode, Servers]
      properties:
        Mode: {type: string, description: '`off`, `allow` or `deny`.'}
        Servers: {type: array, items: {$ref: '#/components/schemas/ServerAclMode'}}

    ServerAclMode:
      type: object
      required: [Name, Mode]
      properties:
        Name: {type: string}
        Mode: {type: [string, 'null'], description: The mode of its configuration; `null` if it has not reported one.}

    AclReplication:
      description: The progress of a secondary datacenter. A time in the year 1 means never.
      type: object
      required:
        [Enabled, Running, SourceDatacenter, ReplicationType, ReplicatedIndex, ReplicatedRoleIndex,
         ReplicatedTokenIndex, LastSuccess, LastError, LastErrorMessage]
      properties:
        Enabled: {type: boolean}
        Running: {type: boolean}
        SourceDatacenter: {type: string}
        ReplicationType: {type: string, description: '`tokens`, or empty in the primary datacenter.'}
        ReplicatedIndex:
          $ref: '#/components/schemas/Index'
          description: The primary's index up to which policies are copied.
        ReplicatedRoleIndex: {$ref: '#/components/schemas/Index'}
        ReplicatedTokenIndex: {$ref: '#/components/schemas/Index'}
        LastSuccess: {type: string, format: date-time}
        LastError: {type: string, format: date-time}
        LastErrorMessage: {type: string}
    Replication:
      description: Whether replication waits for an operator.
      type: object
      required: [PrimaryDatacenter, State, ConfirmationID, Objects]
      properties:
        PrimaryDatacenter: {type: string}
        State: {type: string, enum: [primary, starting, awaiting-confirmation, replicating]}
        ConfirmationID: {type: string, description: Identifies this listing; empty if there is nothing to confirm.}
        Objects: {type: array, items: {$ref: '#/components/schemas/ReplicationLoss'}}
    ReplicationLoss:
      description: An object of the secondary datacenter that would be lost.
      type: object
      required: [Kind, ID, Name, Action]
      properties:
        Kind: {type: string}
        ID: {type: string}
        Name: {type: string}
        Action: {type: string, enum: [replace, delete]}

    # -------------------------------- Prepared queries
    PreparedQuery:
      description: A stored search for instances.
      allOf:
        - $ref: '#/components/schemas/Stored'
        - type: object
          required: [Service]
          properties:
            ID: {type: string, readOnly: true}
            Name: {type: string, description: A unique name to execute it by.}
            Session: {type: string, description: The ID of a session whose end deletes the query.}
            Token:
              type: string
              description: The secret that it runs with, in place of the caller's. It is `<hidden>` without `acl:write`.
            Template: {$ref: '#/components/schemas/QueryTemplate'}
            Service: {$ref: '#/components/schemas/QuerySelection'}
            DNS: {$ref: '#/components/schemas/QueryDns'}
    QueryTemplate:
      description: >-
        Makes a query answer for all names that begin with its own. Its selection may then use `${name.full}`,
        `${name.prefix}`, `${name.suffix}` and `${match(N)}`.
      type: object
      properties:
        Type: {type: string, description: '`name_prefix_match`, or empty for no template.'}
        Regexp: {type: string, description: 'Applied to the name, for `${match(N)}`.'}
        RemoveEmptyTags: {type: boolean, description: Whether to drop tags that come out empty.}
    QuerySelection:
      description: The instances to return. Critical ones are left out.
      type: object
      required: [Service]
      properties:
        Service: {type: string, description: The service's name.}
        OnlyPassing: {type: boolean, description: Leave out those with a warning too.}
        IgnoreCheckIDs: {type: [array, 'null'], items: {type: string}, description: Checks that do not count.}
        Tags:
          type: [array, 'null']
          items: {type: string}
          description: Tags that they must have, or with a leading `!` must not have.
        NodeMeta:
          type: [object, 'null']
          additionalProperties: {type: string}
          description: Metadata that their nodes must have.
        ServiceMeta:
          type: [object, 'null']
          additionalProperties: {type: string}
          description: Metadata that they must have.
        Near:
          type: string
          description: >-
            Sort by the distance from this node, `_agent` or the caller's `_ip`. By default the order is random.
        Connect: {type: boolean, description: Return the service's mesh endpoints.}
        Failover: {$ref: '#/components/schemas/QueryFailover'}
        Peer: {type: string, description: Always empty.}
        SamenessGroup: {type: string, description: Always empty.}
    QueryFailover:
      description: The datacenters to try if this one has no instance.
      type: object
      properties:
        NearestN: {type: integer, format: int64, description: First so many of the nearest.}
        Datacenters: {type: [array, 'null'], items: {type: string}, description: Then these.}
        Targets:
          type: [array, 'null']
          items: {$ref: '#/components/schemas/FailoverTarget'}
          description: In place of both.
    FailoverTarget:
      description: A datacenter to try.
      type: object
      properties:
        Datacenter: {type: string}
    QueryDns:
      description: How DNS serves the result.
      type: object
      properties:
        TTL: {type: string, description: A duration; empty for the default.}
    QueryResult:
      description: What a query found.
      allOf:
        - $ref: '#/components/schemas/ReadInfo'
        - type: object
          required: [Service, Nodes, DNS, Datacenter, PeerName, Failovers]
          properties:
            Service: {type: string}
            Nodes: {type: array, items: {$ref: '#/components/schemas/InstanceHealth'}}
            DNS: {$ref: '#/components/schemas/QueryDns'}
            Datacenter: {type: string, description: Where they were found.}
            PeerName: {type: string, description: Always empty.}
            Failovers: {type: integer, format: int64, description: The number of other datacenters that were tried.}
    QueryExplanation:
      description: The query for a name.
      allOf:
        - $ref: '#/components/schemas/ReadInfo'
        - type: object
          required: [Query]
          properties:
            Query: {$ref: '#/components/schemas/PreparedQuery'}

    # -------------------------------- User events, config entries and coordinates
    UserEvent:
      description: A message to the agents that match its filters.
      type: object
      required: [ID, Name, Payload, NodeFilter, ServiceFilter, TagFilter, Version, LTime]
      properties:
        ID: {type: string, description: A UUID.}
        Name: {type: string}
        Payload: {$ref: '#/components/schemas/Bytes'}
        NodeFilter: {type: string}
        ServiceFilter: {type: string}
        TagFilter: {type: string}
        Version: {type: integer, format: int64, description: Always 1.}
        LTime: {type: integer, format: int64, description: A logical time; 0 in the response to the sender.}
    ConfigEntry:
      description: A config entry. Its other fields depend on the kind, and are defined by Consul's service mesh.
      allOf:
        - $ref: '#/components/schemas/Stored'
        - type: object
          additionalProperties: true
          required: [Kind]
          properties:
            Kind: {type: string, description: 'Such as `service-defaults`, `proxy-defaults` or `service-resolver`.'}
            Name: {type: string}
            Meta: {$ref: '#/components/schemas/Metadata'}
    NodeCoordinate:
      description: The position of a node.
      type: object
      required: [Node, Coord]
      properties:
        Node: {type: string}
        Segment: {type: string, description: A part of the network; usually empty.}
        Coord: {$ref: '#/components/schemas/Coordinate'}
    Coordinate:
      description: A Vivaldi coordinate. Distances are in seconds.
      type: object
      required: [Vec, Error, Adjustment, Height]
      properties:
        Vec: {type: array, items: {type: number}, description: Eight dimensions.}
        Error: {type: number}
        Adjustment: {type: number}
        Height: {type: number}
    DatacenterCoordinates:
      description: A datacenter.
      type: object
      required: [Datacenter, AreaID, Coordinates]
      properties:
        Datacenter: {type: string}
        AreaID: {type: string, description: Always `wan`.}
        Coordinates: {type: array, items: {$ref: '#/components/schemas/NodeCoordinate'}, description: Always empty.}

    # -------------------------------- Migration
    Attempt:
      description: An attempt to switch the fleet to curia.
      type: object
      required: [Number, TimeoutMs]
      properties:
        Number: {type: integer, format: int64, description: One more than the previous attempt's; 0 before the first.}
        Phase: {type: string, enum: [open, aborted, switched]}
        IsRehearsal: {type: boolean, description: 'A rehearsal holds no requests, and cannot switch.'}
        TimeoutMs: {type: integer, format: int64, description: 'How long it may stay open, from 1 to 300,000.'}
    StandbyReport:
      description: What a standby says about itself.
      type: object
      properties:
        Node: {type: string, readOnly: true}
        NodeID: {type: string}
        Address: {type: string}
        Attempt: {type: integer, format: int64, description: The last attempt that it has answered.}
        Problem: {type: string, description: 'Why it cannot take part; empty if it can. In a rehearsal, a ready standby lists digests of its services and checks here.'}
        ShortestTTLMs: {type: integer, format: int64, description: The shortest TTL of its checks; 0 for none.}
    MigrationStatus:
      description: The state of a migration.
      type: object
      required: [Attempt, Standbys, Datacenter, DefaultPolicy, Servers]
      properties:
        Attempt: {$ref: '#/components/schemas/Attempt'}
        Standbys: {type: array, items: {$ref: '#/components/schemas/StandbyReport'}}
        Datacenter: {type: string}
        DefaultPolicy: {type: [string, 'null'], description: '`allow` or `deny`; `null` without ACLs.'}
        Servers: {type: array, items: {type: string}, description: The names of curia's servers.}
