package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/transport"
	"github.com/trellisdb/trellis/storage/entity"
)

func (r *Replica) startTransport() error {
	tc := transport.DefaultConfig(r.id)
	tc.OnDisk, tc.Entry = r.store.DurableIndex, r.store.GetLog
	tc.AdmitEntries = r.admitAppend
	if r.cfg.Space != nil {
		tc.AdmitSnapshot = r.admitSnapshot
		tc.Rejecting = r.isRejecting
	}
	if r.cfg.Network == nil {
		tc.Stream = transport.NewStandalone(r.id)
	} else {
		stream := peer.RaftStream(r.cfg.Partition, r.cfg.Replica.Number)
		listener, err := r.cfg.Network.Register(stream)
		if err != nil {
			return err
		}
		tc.Stream = &streamLayer{Listener: listener, ctx: r.ctx, network: r.cfg.Network, partition: r.cfg.Partition}
		tc.Resolve = r.resolve
		tc.Heartbeat = r.sendHeartbeat
		tc.AdmitSender = r.admitSender
	}
	var err error
	if r.trans, err = transport.Start(tc); err != nil {
		return errors.Join(err, tc.Stream.Close())
	}
	return nil
}

// admitSender returns an error if [Config.Rejects] reports the server's node.
func (r *Replica) admitSender(id raft.ServerID) error {
	if from, ok := entity.ParseServerID(string(id)); ok && r.cfg.Rejects != nil && r.cfg.Rejects(from.Node) {
		return fmt.Errorf("message rejected because node %s cannot reach node %s", r.cfg.Replica.Node, from.Node)
	}
	return nil
}

// streamLayer implements [raft.StreamLayer] for one partition. Each replica has its own stream on
// its node's cluster port.
type streamLayer struct {
	net.Listener
	ctx       context.Context // canceled when the replica stops
	network   *peer.Network
	partition entity.Partition
}

// Dial connects to an address returned by resolve, which consists of a node address and a replica
// number.
func (l *streamLayer) Dial(at raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	to, ok := entity.ParseServerID(string(at))
	if !ok {
		return nil, fmt.Errorf("dial: invalid replica address %q", at)
	}
	stream := peer.RaftStream(l.partition, to.Number)
	if l.partition != entity.System { // Every request needs the system partition, so it never waits.
		return l.network.DialQueued(l.ctx, string(to.Node), stream, timeout)
	}
	ctx, cancel := context.WithTimeout(l.ctx, timeout)
	defer cancel()
	return l.network.Dial(ctx, string(to.Node), stream)
}

// resolve converts a Raft server ID into an address for streamLayer.Dial by replacing the node ID
// with the node's network address.
func (r *Replica) resolve(_ context.Context, id raft.ServerID) (string, error) {
	to, ok := entity.ParseServerID(string(id))
	if !ok {
		return "", fmt.Errorf("resolve replica address: invalid server ID %q", id)
	}
	address, err := r.cfg.Peers.Address(to.Node)
	if err != nil {
		return "", err
	}
	return entity.Replica{Node: entity.NodeID(address), Number: to.Number}.ServerID(), nil
}
