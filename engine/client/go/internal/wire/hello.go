package wire

import "curia/internal/flat"

const protocolVersion = 1

// The slots of the table Hello that a client uses.
const (
	helloProtocol  = 0
	helloName      = 4
	helloClusterID = 7
	helloLane      = 8
	helloLanes     = 9
	helloShards    = 10
	helloToken     = 16
	helloDepths    = 18

	helloAffiliation = 19
)

// The slots of the table Depth.
const (
	depthPrefix   = 0
	depthSegments = 1
)

// depthsMax is the most depths that a cluster has.
const depthsMax = 16

// A ClientHello is the first frame of a client.
type ClientHello struct {
	Token string
	Lane  uint16 // the executor that is to serve the connection
	Lanes uint16 // from an earlier ServerHello, or 0 to ask for no executor
}

// Append appends the payload to dst.
func (h ClientHello) Append(dst []byte) []byte {
	fields := [...]flat.Field{
		helloProtocol: flat.Uint16(protocolVersion),
		helloLane:     flat.Uint16(h.Lane),
		helloLanes:    flat.Uint16(h.Lanes),
		helloToken:    flat.Offset(h.Token != ""),
	}
	b, root := flat.NewBuilder(dst)
	b.String(b.Child(b.Table(root, fields[:]...), helloToken), h.Token)
	return b.Finish()
}

// A ServerHello is the first frame of an agent.
type ServerHello struct {
	ClusterID string // 16 bytes, which are not text
	Shards    uint16 // 1 to ShardsMax
	Lanes     uint16 // the executors that have shards, or 0 if none can be chosen
	Depths    []Depth
	Name      string // of the agent's node

	Affiliation *Affiliation // nil from release 0.10
}

// Placement returns the cluster's rule for the shard of a key.
func (h *ServerHello) Placement() Placement { return Placement{h.Shards, h.Depths} }

// DecodeHello decodes the payload of a frame of the kind [KindHello].
func DecodeHello(payload []byte) (ServerHello, error) {
	r := flat.NewReader(payload)
	t := r.Root()
	protocol := t.Uint16(helloProtocol)
	h := ServerHello{
		ClusterID: t.String(helloClusterID),
		Shards:    max(t.Uint16(helloShards), 1),
		Lanes:     t.Uint16(helloLanes),
		Name:      t.String(helloName),

		Affiliation: ParseAffiliation(t.String(helloAffiliation)),
	}
	for depth := range t.Tables(helloDepths) {
		if len(h.Depths) == depthsMax {
			return ServerHello{}, Damaged("it names more than %d depths", depthsMax)
		}
		h.Depths = append(h.Depths, Depth{depth.String(depthPrefix), depth.Uint8(depthSegments)})
	}
	switch {
	case r.Err() != nil:
		return ServerHello{}, Damaged("%v", r.Err())
	case protocol != protocolVersion:
		return ServerHello{}, Damaged("its protocol is %d, not %d", protocol, protocolVersion)
	case h.Shards > ShardsMax:
		return ServerHello{}, Damaged("it names %d shards; the limit is %d", h.Shards, ShardsMax)
	}
	return h, nil
}
