package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file names the applications that are open by default, in the log and in the cluster's
// status.

const (
	peerOpenAccessPath = "/status/peer/open-access"

	maxOpenCandidates = 100_000 // number of applications that are examined
	maxNamedOpen      = 20      // number of applications that a problem's text names

	openAccessRemedy = `set the access of each to "owner" or "open" in the portal, or list it in --open-applications; see docs/guides/permissions.md#open-by-default`
)

// openVerdict reports whether an application is open by default.
type openVerdict struct {
	Name string `json:"name"` // "organization/application"
	Open bool   `json:"open"`
	// Exact is false if the node has no replica of the application, and therefore reports the access
	// mode with which the application was created.
	Exact bool `json:"exact"`
}

// recordsOpenChoice implements [directory.Config.RecordsOpenChoice]. It examines the members
// instead of the cluster's protocol, which a node learns only some time after its start.
func (s *Server) recordsOpenChoice() bool {
	members, err := s.Node.Members()
	return err != nil || !slices.ContainsFunc(members, func(m node.MemberStatus) bool {
		return m.ID != s.Node.ID() && !protocol.OpenChoice.In(m.Protocol)
	})
}

// openVerdicts examines the applications for which nobody has chosen the access mode "open". It
// reads only local replicas, and omits the sandboxes of a loopback server, which are meant for
// local callers.
func (s *Server) openVerdicts(struct{}) (list []openVerdict) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	ctx = entity.WithFreshness(ctx, entity.Freshness{Stale: true})
	names, err := s.Directory.AllApplications(ctx, false, maxOpenCandidates)
	if err != nil {
		return nil
	}
	for _, name := range names {
		app, err := s.Directory.ApplicationByID(ctx, name.ID)
		if err != nil || s.Directory.MayStayOpen(&app.Application) || (app.Open && !s.cfg.Exposed) {
			continue
		}
		open, err := s.Directory.IsOpenByDefault(ctx, &app.Application)
		if err != nil {
			open = !app.Owned
		}
		if open || !app.Owned {
			list = append(list, openVerdict{Name: app.FullName(), Open: open, Exact: err == nil})
		}
	}
	return list
}

// openApplications returns the sorted names of the applications that are open by default. An exact
// verdict takes precedence.
func openApplications(verdicts []openVerdict) (names []string) {
	closed := map[string]bool{}
	for _, v := range verdicts {
		if v.Exact && !v.Open {
			closed[v.Name] = true
		}
	}
	for _, v := range verdicts {
		if v.Open && !closed[v.Name] {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// logOpenApplications logs the applications on this node that are open by default, and the entries
// of the setting open-applications that name no application.
func (s *Server) logOpenApplications() {
	effect := "get status 403"
	if !s.recordsOpenChoice() {
		effect = "will get status 403 after the last node is upgraded"
	}
	for _, v := range s.openVerdicts(struct{}{}) {
		if v.Open && v.Exact {
			s.log.Warn("application is open by default, so its remote guests and users "+effect, "app", v.Name, "remedy", openAccessRemedy)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, entry := range s.Directory.UnknownOpenApplications(entity.WithFreshness(ctx, entity.Freshness{Stale: true})) {
		s.log.Warn("open-applications lists an application that does not exist; check its spelling", "app", entry)
	}
}

// addOpenApplications sets v.OpenByDefault from the verdicts of all responding nodes.
func (s *Server) addOpenApplications(ctx context.Context, v *ClusterView) error {
	verdicts := s.openVerdicts(struct{}{})
	isKnown := !slices.ContainsFunc(verdicts, func(v openVerdict) bool { return !v.Exact })
	if isKnown && len(v.Nodes) <= v.Replicas { // This node has a replica of every partition.
		v.OpenByDefault = openApplications(verdicts)
		return nil
	}
	all, _, err := gather(ctx, s, peerOpenAccessPath, struct{}{}, func(struct{}) []openVerdict { return verdicts })
	v.OpenByDefault = openApplications(all)
	return err
}

func (d *diagnosis) checkOpenApplications() {
	names := d.view.OpenByDefault
	if len(names) == 0 {
		return
	}
	if len(names) > maxNamedOpen {
		names = append(slices.Clone(names[:maxNamedOpen]), fmt.Sprint(len(names)-maxNamedOpen, " more"))
	}
	effect := "get status 403"
	if !protocol.OpenChoice.In(d.view.Protocol) {
		effect = "will get status 403 after the last node is upgraded"
	}
	d.add(advice, "open by default", "no administrator has chosen the unrestricted access to "+formatList(names)+", so remote guests and users "+effect, openAccessRemedy)
}
