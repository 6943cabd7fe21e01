package sites

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// HostKind specifies what a host name serves.
type HostKind byte

// Kinds of host names. Only an APIHost serves the API and the portal.
const (
	APIHost         HostKind = iota
	ApprovedHost             // serves the site of an application
	DevelopmentHost          // has the form APP.ORG.localhost, and serves a site to local clients
	RevokedHost              // was approved in the past, and serves nothing
	ConflictingHost          // is approved or revoked, but also configured as a name of the API
)

// Host is the result of classifying a host name.
type Host struct {
	Kind HostKind

	id       entity.ID // application of an ApprovedHost
	org, app string    // application of a DevelopmentHost
}

// hostTable is an immutable copy of the stored host names.
type hostTable struct {
	version    uint64 // version of the registry at which the copy was valid
	generation uint64 // see [entity.SiteHostsHead]
	hosts      map[string]entity.SiteHost
}

// table returns the host names, as of the freshness requirement in ctx. Unless the registry has
// changed, it neither allocates nor reads storage.
func (s *Service) table(ctx context.Context) (*hostTable, error) {
	version, err := s.parts.Cluster.Version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	if t := s.hosts.Load(); t != nil && t.version >= version.Principals {
		return t, nil
	}
	return s.reloadTable(version.Principals)
}

// reloadTable copies the host names from the local replica, which has reached the given version.
func (s *Service) reloadTable(version uint64) (*hostTable, error) {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	old := s.hosts.Load()
	if old != nil && old.version >= version {
		return old, nil
	}
	t := &hostTable{version: version}
	err := cluster.Read(s.local, s.parts.Cluster, entity.Management, func(v *storage.View) error {
		head, _, err := tables.SiteHostsHead.Get(v)
		if err != nil {
			return err
		}
		t.generation = head.Generation
		if old != nil && old.generation == t.generation {
			t.hosts = old.hosts
			return nil
		}
		t.hosts = make(map[string]entity.SiteHost)
		return tables.Each(v, tables.SiteHosts, func(name string, h entity.SiteHost) { t.hosts[name] = h })
	})
	if err != nil {
		return nil, fmt.Errorf("read host names of sites: %w", err)
	}
	s.hosts.Store(t)
	return t, nil
}

// Classify determines what the value of a Host header serves. If it returns an error, the caller
// must serve neither the API nor a site. It does not allocate for a name of the API.
//
// IP addresses, names without a dot and the configured names of the API need no quorum. For any
// other name, Classify confirms that the node has all acknowledged approvals. The exception is a
// request that is meant to work without a quorum, as reported by mayBeStale, in a cluster that has
// no approvals as far as the node knows.
func (s *Service) Classify(ctx context.Context, header []byte, mayBeStale func() bool) (Host, error) {
	name := normalizeHost(header)
	if !isDomainName(name) {
		return Host{}, nil
	}
	configured := s.apiNames[string(name)]
	if labels, ok := bytes.CutSuffix(name, []byte(developmentSuffix)); ok {
		if configured || bytes.Count(labels, []byte(".")) != 1 {
			return Host{}, nil
		}
		app, org, _ := strings.Cut(string(labels), ".")
		return Host{Kind: DevelopmentHost, org: org, app: app}, nil
	}
	// Check this first, so that the table is at least as new as the confirmation.
	trusted := configured || s.parts.Cluster.IsRegistryRecent()
	t, err := s.table(s.local)
	if err != nil {
		return Host{}, err
	}
	if !trusted && (len(t.hosts) > 0 || !mayBeStale()) {
		if t, err = s.table(ctx); err != nil {
			return Host{}, err
		}
	}
	switch h, known := t.hosts[string(name)]; {
	case !known:
		return Host{}, nil
	case configured:
		return Host{Kind: ConflictingHost}, nil
	case h.Revoked:
		return Host{Kind: RevokedHost}, nil
	default:
		return Host{Kind: ApprovedHost, id: h.Application}, nil
	}
}

// Application returns the application that a host serves to the client, or nil if there is none.
// It also returns nil for an invalid path, which [Service.Serve] rejects without forwarding.
func (s *Service) Application(req *wire.Request, host Host) (*wire.Application, error) {
	if _, valid := parseRequestPath(req.Path()); !valid {
		return nil, nil
	}
	app, err := s.applicationOf(req, host)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		return nil, nil
	}
	if err != nil || app == nil {
		return nil, err
	}
	return app.Detached, nil
}

// IsAPIName reports whether the value of a Host header is one of [Config.APINames].
func (s *Service) IsAPIName(header []byte) bool { return s.apiNames[string(normalizeHost(header))] }

// CheckAPIName returns a Conflict error if a host name belongs to a site, and therefore must not
// appear in the base URL of the API.
func (s *Service) CheckAPIName(ctx context.Context, host string) error {
	h, err := s.Classify(ctx, []byte(host), func() bool { return false })
	if err != nil {
		return err
	}
	if h.Kind != APIHost {
		return fault.New(fault.Conflict, "%.300s is the host name of a site, and cannot serve the API", host)
	}
	return nil
}

// Hosts returns the approved and the revoked host names of all sites, in lowercase ASCII and in
// sorted order. It reads the local replica, so it needs no quorum.
func (s *Service) Hosts(ctx context.Context) (approved, revoked []string, err error) {
	t, err := s.table(entity.WithFreshness(ctx, entity.Freshness{Stale: true}))
	if err != nil {
		return nil, nil, err
	}
	for name, h := range t.hosts {
		if h.Revoked {
			revoked = append(revoked, name)
		}
	}
	slices.Sort(revoked)
	return t.approved(func(entity.ID) bool { return true }), revoked, nil
}

// approved returns the sorted, approved names of the applications that match.
func (t *hostTable) approved(matches func(app entity.ID) bool) []string {
	names := []string{}
	for name, h := range t.hosts {
		if !h.Revoked && matches(h.Application) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// HostInfo is the JSON form of an approved or revoked host name.
type HostInfo struct {
	Host          string `json:"host"`
	Application   string `json:"application,omitempty" doc:"org/app; empty if the application is deleted"`
	ApplicationID string `json:"applicationId"`
	Revoked       bool   `json:"revoked"`
	Modified      int64  `json:"modified" doc:"Unix milliseconds"`
}

// listHosts returns all approved and revoked host names, in sorted order.
func (s *Service) listHosts(c *route.Call) (*wire.Response, error) {
	ctx := c.Req.Context()
	t, err := s.table(ctx)
	if err != nil {
		return nil, err
	}
	list := make([]HostInfo, 0, len(t.hosts))
	for _, name := range slices.Sorted(maps.Keys(t.hosts)) {
		h := t.hosts[name]
		info := HostInfo{Host: name, ApplicationID: h.Application.String(), Revoked: h.Revoked, Modified: h.Modified}
		if app, err := s.parts.Directory.ApplicationByID(ctx, h.Application); err == nil {
			info.Application = app.FullName()
		} else if !fault.Is(err, fault.OrganizationApplicationNotFound) {
			return nil, err
		}
		list = append(list, info)
	}
	return wire.Management("get hosts").Field("data", list), nil
}

// approveHost serves an application's site on a host name. It rejects the names of the API,
// including the one on which the request arrived.
func (s *Service) approveHost(c *route.Call) (*wire.Response, error) {
	fullName, err := c.Req.Param("application")
	if err != nil {
		return nil, err
	}
	org, app, _ := strings.Cut(fullName, "/")
	if org == "" || app == "" {
		return nil, fault.New(fault.IllegalArgument, "application must have the form ORG/APP (got %.100q)", fullName)
	}
	if c.App, err = c.Directory.Application(c.Req.Context(), org, app); err != nil {
		return nil, err
	}
	name, err := parseHostName(c.Segment("host"))
	if err != nil {
		return nil, err
	}
	baseHosts, err := s.parts.Directory.BaseURLHosts(c.Req.Context())
	if err != nil {
		return nil, err
	}
	isName := func(other string) bool { return string(normalizeHost([]byte(other))) == name }
	if s.apiNames[name] || isName(c.Req.Host()) || slices.ContainsFunc(baseHosts, isName) {
		return nil, fault.New(fault.IllegalArgument, "%s is a host name of the API; a site must have its own name", name)
	}
	_, err = c.Propose(command.ChangeSiteHost{Change: command.ApproveHost, Name: name, Application: c.App.ID})
	return hostResponse("approve host", name, err)
}

// revokeHost stops serving a site on a host name. The name serves nothing afterward, unless the
// parameter forget is true: it then serves the API, like any unknown name.
func (s *Service) revokeHost(c *route.Call) (*wire.Response, error) {
	forget, err := strconv.ParseBool(c.Req.Query("forget"))
	if err != nil && c.Req.HasQuery("forget") {
		return nil, fault.New(fault.IllegalArgument, "forget must be true or false (got %.40q)", c.Req.Query("forget"))
	}
	name, err := parseHostName(c.Segment("host"))
	if err != nil {
		return nil, err
	}
	op := command.ChangeSiteHost{Change: command.RevokeHost, Name: name}
	if forget {
		op.Change = command.ForgetHost
		c.Req.Audit.Detail = "forget"
	}
	_, err = c.Propose(op)
	return hostResponse("revoke host", name, err)
}
