package directory

import (
	"bytes"
	"cmp"
	"context"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// route identifies an application by the [segmentKey] of each of its two path segments.
type route struct{ org, app string }

func routeOf(org, app string) route { return route{segmentKey(org), segmentKey(app)} }

// segmentKey returns the cache key that all spellings of a name or UUID share. Names ignore case
// and surrounding white space.
func segmentKey(segment string) string {
	trimmed := strings.TrimSpace(segment)
	if _, isID := entity.ParseID(trimmed); isID && trimmed != segment {
		return " " + casefold.String(trimmed) // With white space, it is a name and not a UUID.
	}
	return casefold.String(trimmed)
}

// loader fills the caches of organizations and applications. A record can have megabytes, and any
// client can name it, so only one request at a time reads it.
type loader struct {
	d       *Directory
	view    *storage.View
	version uint64 // of the management application, read before view was opened
}

// exclusively calls load while it holds the lock of key. The request gives up its CPU slot in the
// meantime, because the holder of the lock may need one.
func exclusively(ctx context.Context, lock lockFunc[string], key string, load func() error) error {
	budget := cmp.Or(fairshare.BudgetOf(ctx), new(fairshare.ResourceBudget))
	var loadErr error
	err := budget.Pause(ctx, func() {
		release := lock(ctx, budget.Client(), key)
		if release == nil {
			loadErr = fault.Wrap(ctx.Err(), fault.Overloaded, "too many requests are waiting for the settings of their application; retry later")
			return
		}
		defer release()
		loadErr = load()
	})
	return cmp.Or(loadErr, err)
}

// organization returns the organization with the given name or UUID, even if it is deleted. It
// returns nil if there is none.
func (l loader) organization(ctx context.Context, segment string) (org *Organization, err error) {
	key := strings.Clone(segmentKey(segment))
	err = exclusively(ctx, l.d.loadingOrganizations, key, func() (err error) {
		if cached, at, ok := l.d.organizations.get(key); ok && at == l.version {
			org = cached
			return nil
		}
		org, err = readAnyOrganization(l.view, segment)
		if org != nil {
			l.d.organizations.putWeighted(key, org, l.version, weightOf(len(key)+org.size()))
		}
		return err
	})
	return org, err
}

// applicationAt returns the application with the path /{org}/{app}, or nil if there is none. If org
// is empty, app must be a UUID.
func (l loader) applicationAt(ctx context.Context, org, app string) (*Application, error) {
	id, isID := entity.ParseID(app)
	if org == "" && isID {
		return l.application(ctx, id)
	}
	o, err := l.organization(ctx, org)
	if err != nil {
		return nil, err
	}
	if o == nil || o.Deleted {
		return nil, nil
	}
	key := route{strings.Clone(segmentKey(org)), strings.Clone(segmentKey(app))}
	if isID {
		a, err := l.application(ctx, id)
		if err != nil {
			return nil, err
		}
		if a != nil && a.Organization == o.ID {
			l.d.routes.put(key, id, l.version)
			return a, nil
		}
	}
	id, err = l.applicationID(ctx, key, o.Key()+"/"+strings.TrimSpace(app))
	if err != nil {
		return nil, err
	}
	if id.IsZero() {
		return nil, nil
	}
	a, err := l.application(ctx, id)
	if a == nil || a.Organization != o.ID {
		return nil, err
	}
	return a, err
}

// applicationID returns the UUID of the application with the given full name, or the zero ID.
func (l loader) applicationID(ctx context.Context, key route, name string) (id entity.ID, err error) {
	err = exclusively(ctx, l.d.loadingApplications, key.org+"/"+key.app, func() error {
		if cached, at, ok := l.d.routes.get(key); ok && at == l.version {
			id = cached
			return nil
		}
		e, found, err := findBy(l.view, entity.Management, applicationsName, "name", name)
		if found {
			id = e.ID
			l.d.routes.put(key, id, l.version)
		}
		return err
	})
	return id, err
}

// application returns the application with the given UUID. It returns nil if there is none, or if
// its organization is deleted.
func (l loader) application(ctx context.Context, id entity.ID) (app *Application, err error) {
	if id == entity.ManagementID {
		app = managementApplication()
		l.d.applications.put(id, app, l.version)
		return app, nil
	}
	err = exclusively(ctx, l.d.loadingApplications, id.String(), func() error {
		cached, at, ok := l.d.applications.get(id)
		if ok && at == l.version {
			app = cached
			return nil
		}
		e, found, err := find(l.view, entity.Management, applicationsName, id)
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		app, err = l.refresh(ctx, cached, e)
		if err != nil {
			return err
		}
		l.d.applications.putWeighted(id, app, l.version, weightOf(app.size()))
		return nil
	})
	return app, err
}

// refresh returns the application with the record e, or nil if its organization is deleted. Every
// tenant's writes change the version, so it reuses the decoded record of previous, which may be
// nil.
func (l loader) refresh(ctx context.Context, previous *Application, e entity.Entity) (*Application, error) {
	decoded := previous
	if previous == nil || !bytes.Equal(previous.Record.JSON, e.JSON) {
		var err error
		decoded, err = applicationOf(e)
		if err != nil {
			return nil, err
		}
	}
	a := *decoded
	a.Record = e
	a.Record.JSON = decoded.Record.JSON
	placement, ok, err := tables.Routes.Get(l.view, a.Number)
	if err != nil {
		return nil, err
	}
	if !ok || placement.ID != e.ID {
		return nil, fault.New(fault.Corrupt, "missing routing entry for application %s", e.ID)
	}
	a.Partition = placement.Partition
	o, err := l.organization(ctx, a.Organization.String())
	if err != nil {
		return nil, err
	}
	if o == nil || o.Deleted {
		return nil, nil
	}
	a.BaseURL = strings.TrimRight(o.Settings[SettingBaseURL], "/")
	a.Connections = o.Settings[SettingConnections]
	a.OrganizationRates = o.Rates
	a.Detached = new(a.Application)
	return &a, nil
}

func managementApplication() *Application {
	a := &Application{Partition: entity.System}
	a.ID = entity.ManagementID
	a.Number = entity.Management
	a.Name = "management"
	a.OrganizationName = "management"
	a.Detached = new(a.Application)
	return a
}
