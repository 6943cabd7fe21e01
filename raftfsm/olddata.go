package raftfsm

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

var errOldCommand = fmt.Errorf("%w: the log has a command from before protocol %d; run Trellis 0.4 on this node "+
	"until GET /status?caught_up=true returns 200, stop it with SIGTERM, and upgrade it again",
	entity.ErrOldData, entity.OldestProtocol)

// hasOldCommand reports whether this release lacks the rules for any of the commands.
func hasOldCommand(cmds []command.Command) bool {
	return slices.ContainsFunc(cmds, func(c command.Command) bool { return !c.IsSupported() })
}

// CheckStore returns an error that wraps [entity.ErrOldData] if a partition has an old search index
// or an unapplied old command. It does not modify the store. It skips data that it cannot read,
// because corruption must stop only the affected replica.
func CheckStore(store *storage.Store) error {
	replicas, err := store.Replicas() // Unlike Store.Partitions, it reads no corrupt state.
	if err != nil {
		return fmt.Errorf("list replicas: %w", err)
	}
	for _, p := range slices.Sorted(maps.Keys(replicas)) {
		for _, err := range []error{checkLog(store, p), CheckSearchIndexes(store.State(), p)} {
			if errors.Is(err, entity.ErrOldData) {
				return err
			}
		}
	}
	return nil
}

// checkLog returns an error if an unapplied log entry of partition p has an old command.
func checkLog(store *storage.Store, p entity.Partition) error {
	applied, err := store.State().Applied(p)
	if err != nil {
		return err
	}
	log, err := raftlog.Open(store, p)
	if err != nil {
		return err
	}
	for i := applied + 1; i <= store.Log().Last(p); i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			return err
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		cmds, _ := command.DecodeEntry(entry.Data) // The state machine reports a malformed entry.
		if hasOldCommand(cmds) {
			return fmt.Errorf("partition %d, log entry %d: %w", p, i, errOldCommand)
		}
	}
	return nil
}

// CheckSearchIndexes returns an error that wraps [index.ErrOldSearch] if a collection in partition
// p has an old search index. It reads only settings. Release 0.3 also rebuilds the indexes of
// deleted applications, and finishes drops and moves, so none of these is exempt.
func CheckSearchIndexes(state *storage.State, p entity.Partition) (err error) {
	view := state.View(p)
	defer func() { err = errors.Join(err, view.Close()) }()
	from, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := view.Scan(from, upper)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.SeekGE(from) {
		app, _ := keys.AppOf(it.Key())
		collection, isSettings := keys.DecodeSettings(it.Key())
		switch {
		case isSettings:
			if err := checkSettings(state, view, app, collection, it.Value()); err != nil {
				return err
			}
			from = keys.Successor(keys.AppendSettings(nil, p, app, collection))
		case keys.KindOf(it.Key()) < keys.KindSettings:
			from = keys.AppendSettings(nil, p, app, 0)
		default:
			_, from = keys.AppRange(p, app)
		}
	}
	return it.Err()
}

// checkSettings implements [CheckSearchIndexes] for the encoded settings of one collection.
func checkSettings(state *storage.State, view *storage.View, app entity.AppID, collection entity.CollectionID, encoded []byte) error {
	settings, err := entity.DecodeSettings(encoded)
	if err != nil {
		return err
	}
	if !settings.HasOldSearch() {
		return nil
	}
	name, _, err := storage.CollectionName(view, app, collection)
	if err != nil {
		return err
	}
	return fmt.Errorf("partition %d, %s, collection %q: %w", view.Partition(), describeApplication(state, app), name, index.ErrOldSearch)
}

// describeApplication identifies an application by its name if the state has the registry, and
// otherwise by its number.
func describeApplication(state *storage.State, app entity.AppID) string {
	view := state.View(entity.System)
	defer func() { _ = view.Close() }() // After any error, the number is still useful.
	route, _, _ := tables.Routes.Get(view, app)
	for _, rules := range []command.Rules{command.Applications(), command.DeletedApplications()} {
		c, _, _ := storage.ReadCollectionID(view, entity.Management, rules.Collection)
		if e, found, _ := storage.ReadEntityByID(view, entity.Management, c, route.ID); found {
			name, _ := jsontext.Find(e.JSON, "name")
			return fmt.Sprintf("application %s (%s)", name.Value, route.ID)
		}
	}
	return fmt.Sprintf("application number %d", app)
}
