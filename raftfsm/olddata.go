package raftfsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file detects the data that needs the rules of a protocol before [protocol.Oldest].

var errOldCommand = fmt.Errorf("%w: the log has a command from before protocol %d", protocol.ErrOldData, protocol.Oldest)

// hasOldCommand reports whether this release lacks the rules for any of the commands.
func hasOldCommand(cmds []command.Command) bool {
	return slices.ContainsFunc(cmds, func(c command.Command) bool { return !c.IsSupported() })
}

// CheckStore returns an error that wraps [protocol.ErrOldData], and names the remedy, if only an
// earlier release can open the store. If the store belongs to a stopped single node from before
// [protocol.Oldest], which must be upgraded before its replicas start, old is its protocol.
//
// CheckStore does not modify the store. It skips data that it cannot read, because corruption must
// stop only the affected replica.
func CheckStore(store *storage.Store) (old uint32, err error) {
	replicas, err := store.Replicas() // Unlike Store.Partitions, it reads no corrupt state.
	if err != nil {
		return 0, fmt.Errorf("list replicas: %w", err)
	}
	var pending unapplied
	for _, p := range slices.Sorted(maps.Keys(replicas)) {
		_ = pending.add(store, p) // The replica reports the error when it starts.
	}
	view := store.State().View(entity.System)
	version, _, _ := tables.Protocol.Get(view)
	members, _ := tables.Values(view, tables.Members)
	if err := view.Close(); err != nil {
		return 0, err
	}
	version = max(version, pending.protocol)
	isOld := version != 0 && version < protocol.Oldest
	switch {
	case isOld && hasPeers(store, members):
		return 0, fmt.Errorf(`%w: the node belongs to a cluster of protocol %d; start the cluster with %s, run "trellis backup", `+
			`and restore that backup with this version; see docs/operations/upgrade.md`, protocol.ErrOldData, version, protocol.Release(version))
	case pending.hasOld, isOld && pending.hasAny:
		return 0, fmt.Errorf("%w: the log has unapplied commands from before protocol %d; start %s on this directory, "+
			"wait until GET /status?caught_up=true returns 200, stop it with SIGTERM, and start this version again; see docs/operations/upgrade.md",
			protocol.ErrOldData, protocol.Oldest, protocol.Release(version))
	case isOld:
		return version, nil
	}
	return 0, nil
}

// hasPeers reports whether the cluster has another member. The state of a killed node can lack all
// members, so hasPeers also examines the Raft configuration of the system partition.
func hasPeers(store *storage.Store, members []entity.Member) bool {
	end, _ := raftlog.End(store, entity.System) // The upgrade reads the log again, and reports an error.
	return len(end.Servers) > 1 || slices.ContainsFunc(members, func(m entity.Member) bool {
		return m.ID != store.Identity().NodeID && m.State != entity.Removed
	})
}

// unapplied describes the log entries that the state lacks.
type unapplied struct {
	hasAny   bool   // whether an entry may have an effect
	hasOld   bool   // whether this release lacks the rules for a command
	protocol uint32 // highest version that a command sets
}

// add examines the log of partition p.
func (u *unapplied) add(store *storage.Store, p entity.Partition) error {
	applied, errState := store.State().Applied(p)
	log, errLog := raftlog.Open(store, p)
	if err := cmp.Or(errState, errLog); err != nil {
		return err
	}
	for i := applied + 1; i <= store.Log().Last(p); i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			u.hasAny = true
			return err
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		cmds, err := command.DecodeEntry(entry.Data) // The state machine reports a malformed entry.
		if err != nil {
			u.hasAny = true
		}
		u.hasOld = u.hasOld || hasOldCommand(cmds)
		for i := range cmds {
			u.hasAny = u.hasAny || cmds[i].Kind() != command.KindTermStart
			if op, ok := cmds[i].Op.(command.SetProtocol); ok {
				u.protocol = max(u.protocol, op.Version)
			}
		}
	}
	return nil
}
