package transfer

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/transfer"
)

// This file rejects a restore that could lock a collection, but could not give it all of its
// exported settings.

// checkCollections calls [planner.checkRestorable] for the collections that a request would
// restore. It changes nothing, so it precedes the first pass.
func (im *lineImport) checkCollections(body []byte) error {
	o := im.options
	im.handlers.installCallbacks(im.req.Context(), im.app, &o)
	p := &planner{options: &o}
	for r := transfer.NewExcerptReader(bytes.NewReader(body)); ; {
		line, err := r.Next()
		if err != nil {
			return nil //nolint:nilerr // the first pass reports an invalid line
		}
		switch {
		case p.endsRules(line):
			return nil
		case line.Kind == transfer.KindHeader:
			p.startRestore(line.Header)
		case line.Kind == transfer.KindCollection:
			err := p.checkCollection(line.Collection.Name, line.Collection.Settings)
			if f, isLineErr := asLineError(err); isLineErr {
				return errSettingsNotRestored(line.Collection.Name, f)
			}
			if err != nil {
				return err
			}
		}
	}
}

func errSettingsNotRestored(collection string, cause *fault.Error) error {
	return fault.New(fault.PreconditionFailed, "cannot restore the settings of collection %.100q: %s", collection, cause.Message)
}

// checkCollection calls [planner.checkRestorable] unless the collection keeps its settings. s may
// be nil.
func (p *planner) checkCollection(name string, s *transfer.Settings) error {
	isUpgraded := p.options.target.handlers.cluster.Protocol() == protocol.Newest
	if s == nil || (isUpgraded && len(s.Times) == 0) {
		return nil
	}
	typ, err := supportedType(name, p.options.renames|schema.DeclaredRename(name, s.Model))
	if err != nil {
		return err
	}
	state, err := p.options.target.awaitState(typ.Collection, true)
	if err != nil {
		return err
	}
	skip, err := p.skipSettings(&batch{}, typ, state, s)
	if err != nil {
		return err
	}
	if skip {
		return nil
	}
	change, err := p.exportedSettings(typ, s)
	if err != nil {
		return err
	}
	return p.checkRestorable(typ, &state, &change)
}

// checkRestorable returns an error if the cluster's protocol or the stored entities prevent a
// collection from getting its exported settings. change must still have the exported rules.
func (p *planner) checkRestorable(typ *schema.Type, state *collectionState, change *command.CollectionChange) error {
	h := p.options.target.handlers
	cmd := command.Command{Op: command.Configure{Restore: true, Collections: []command.CollectionChange{*change}}}
	if err := h.requireProtocol(cmd.MinProtocol(), "an exported setting"); err != nil {
		return err
	}
	return p.checkTimes(typ, state, change)
}

// checkTimes returns a PreconditionFailed error if an export converts a time that a collection with
// entities does not convert. Only a deployment can convert those entities, and the exported rules
// and unique keys would otherwise compare the time as text.
func (p *planner) checkTimes(typ *schema.Type, state *collectionState, change *command.CollectionChange) error {
	if !state.hasEntities || !model.AddsTimes(state.settings.Times, change.ExportedTimes) {
		return nil
	}
	if typ.Grantee == schema.Role && p.options.part == transfer.Entities {
		t := p.options.target
		used, _, err := t.handlers.keepsSettings(t.ctx, t.app.Number, false)()
		if err != nil {
			return err
		}
		if !used { // [restoreTarget.resetRoles] deletes the initial roles.
			return nil
		}
	}
	declared, err := compiled.DeclaredTimes(p.options.budget, *change.Settings.Schema)
	if err != nil {
		return err
	}
	exported := slices.Sorted(slices.Values(change.ExportedTimes))
	var missing []string
	for _, path := range declared {
		if model.HasTime(exported, path) && !model.HasTime(state.settings.Times, path) {
			missing = append(missing, path)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return fault.New(fault.PreconditionFailed, "the export stores times in UTC (%s), but the existing entities have not been converted; "+
		"deploy a schema that declares those properties as date-time, or delete the entities with POST /%s/_clear, and repeat the import",
		fault.Ellipsize(strings.Join(missing, ", "), 200), typ.Collection)
}
