package directory

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Organization returns the organization identified by a path segment, which is a case-insensitive
// name or a UUID. It returns a Management error if the organization does not exist.
func (d *Directory) Organization(ctx context.Context, segment string) (*Organization, error) {
	version, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	org, at, ok := d.organizations.get(segmentKey(segment))
	if !ok || at != version {
		err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
			org, err = loader{d, v, version}.organization(ctx, segment)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	if org == nil || org.Deleted {
		return nil, fault.New(fault.Management, "Could not find organization for ID: %s", clip(segment))
	}
	return org, nil
}

// MaxName is the maximum length in bytes of the name of an organization, application or
// administrator.
const MaxName = 256

// CheckName returns an IllegalArgument error if name cannot be used as a path segment. The first
// argument describes the name, for example "application name", and appears at the start of the
// error message.
func CheckName(what, name string) error {
	problem := ""
	_, isID := entity.ParseID(name)
	switch {
	case len(name) > MaxName || !utf8.ValidString(name):
		problem = fmt.Sprintf("must be at most %d bytes long", MaxName)
	case strings.ContainsFunc(name, func(r rune) bool { return r == '/' || unicode.IsControl(r) }):
		problem = "must not contain slashes or control characters"
	case isID:
		problem = "must not look like a UUID"
	default:
		return nil
	}
	return fault.New(fault.IllegalArgument, "%s %s", what, problem)
}

// clip truncates client input for use in an error message.
func clip(s string) string { return fault.Ellipsize(s, 200) }

// readOrganization returns the organization with the given name or UUID, or nil if the organization
// does not exist or is deleted.
func readOrganization(v *storage.View, segment string) (*Organization, error) {
	o, err := readAnyOrganization(v, segment)
	if err != nil {
		return nil, err
	}
	if o == nil || o.Deleted {
		return nil, nil
	}
	return o, nil
}

// readAnyOrganization is like [readOrganization], but also returns a deleted organization.
func readAnyOrganization(v *storage.View, segment string) (*Organization, error) {
	var e entity.Entity
	var ok bool
	var err error
	if id, isID := entity.ParseID(segment); isID {
		e, ok, err = find(v, entity.Management, organizationsName, id)
	} else {
		e, ok, err = findBy(v, entity.Management, organizationsName, "name", segment)
	}
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	return organizationOf(e)
}

// Application returns the application identified by the path /{org}/{app}, where each segment is a
// name or a UUID. It returns an OrganizationApplicationNotFound error if the application does not
// exist or is deleted.
func (d *Directory) Application(ctx context.Context, org, app string) (*Application, error) {
	version, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	if id, at, ok := d.routes.get(routeOf(org, app)); ok && at == version {
		if a, at, _ := d.applications.get(id); a != nil && at == version {
			return a, nil
		}
	}
	var a *Application
	err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		a, err = loader{d, v, version}.applicationAt(ctx, org, app)
		return err
	})
	if err != nil {
		return nil, err
	}
	if a == nil {
		name := clip(app)
		if org != "" {
			name = clip(org) + "/" + name
		}
		return nil, applicationNotFound(name)
	}
	return a, nil
}

// ApplicationByID returns the application with the given UUID. It returns an
// OrganizationApplicationNotFound error if the application does not exist or is deleted. The result
// can be the management application; package auth restricts access to it.
func (d *Directory) ApplicationByID(ctx context.Context, id entity.ID) (*Application, error) {
	version, err := d.version(ctx, entity.Management)
	if err != nil {
		return nil, err
	}
	a, at, ok := d.applications.get(id)
	if !ok || at != version {
		err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
			a, err = loader{d, v, version}.application(ctx, id)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, applicationNotFound(id.String())
	}
	return a, nil
}

func applicationNotFound(name string) error {
	return fault.New(fault.OrganizationApplicationNotFound, "Could not find application for %s", name)
}

// AppName identifies an application in a listing.
type AppName struct {
	ID   entity.ID
	Name string // "org/app", in lowercase
}

// Applications lists an organization's live applications, or its deleted applications if deleted is
// true. The result is sorted by name.
func (d *Directory) Applications(ctx context.Context, org entity.ID, deleted bool) ([]AppName, error) {
	var names []AppName
	err := d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		names, err = readApplicationNames(v, new(listing), org, deleted)
		return err
	})
	return names, err
}

func readApplicationNames(v *storage.View, rows *listing, org entity.ID, deleted bool) ([]AppName, error) {
	relation, collection := tables.OrgApps, applicationsName
	if deleted {
		relation, collection = tables.OrgDeletedApps, deletedName
	}
	ids, err := tables.Keys(v, relation.Of(org))
	if err != nil {
		return nil, wrapRead("list applications of "+org.String(), err)
	}
	names := make([]AppName, 0, len(ids))
	for _, id := range ids {
		e, ok, err := find(v, entity.Management, collection, id)
		if err != nil {
			return nil, err
		}
		if !ok {
			return nil, fault.New(fault.Corrupt, "missing record for application %s of organization %s", id, org)
		}
		rows.count(&e, 32)
		name, err := recordName(&e)
		if err != nil {
			return nil, err
		}
		names = append(names, AppName{ID: id, Name: casefold.String(name)})
	}
	slices.SortFunc(names, func(a, b AppName) int { return strings.Compare(a.Name, b.Name) })
	return names, nil
}

// AllApplications lists at most limit applications of the cluster, newest first. It omits the
// applications of deleted organizations.
func (d *Directory) AllApplications(ctx context.Context, deleted bool, limit int) ([]AppName, error) {
	collection := applicationsName
	if deleted {
		collection = deletedName
	}
	var names []AppName
	err := d.withView(ctx, entity.Management, func(v *storage.View) error {
		hidden := map[string]bool{} // whether each organization is deleted, keyed by name
		return scan(v, collection, limit, func(e entity.Entity) error {
			name, err := recordName(&e)
			if err != nil {
				return err
			}
			org, _, _ := strings.Cut(name, "/")
			if _, known := hidden[org]; !known {
				o, err := readOrganization(v, org)
				if err != nil {
					return err
				}
				hidden[org] = o == nil
			}
			if hidden[org] {
				return nil
			}
			names = append(names, AppName{ID: e.ID, Name: casefold.String(name)})
			return nil
		})
	})
	return names, err
}

// BaseURLHosts returns the hosts in the base URLs that organizations have in their settings.
func (d *Directory) BaseURLHosts(ctx context.Context) (hosts []string, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		return scan(v, organizationsName, math.MaxInt, func(e entity.Entity) error {
			o, err := organizationOf(e)
			if err != nil {
				return err
			}
			if base, err := url.Parse(o.Settings[SettingBaseURL]); err == nil && base.Host != "" {
				hosts = append(hosts, base.Host)
			}
			return ctx.Err()
		})
	})
	return hosts, err
}

// maxScannedOrganizations is the maximum number of records read for one page of organizations.
const maxScannedOrganizations = 10_000

// errPageFull is returned by a scan callback to stop the scan once a page of results is complete.
var errPageFull = errors.New("result page is full")

// Organizations returns a page of at most limit organizations, newest first: either only the live
// or only the deleted ones. Pass 0 as after for the first page, and then the previous call's second
// result, which is 0 if there are no more pages. A page can be shorter than limit even if more
// pages follow.
func (d *Directory) Organizations(ctx context.Context, deleted bool, after entity.Seq, limit int) (orgs []*Organization, next entity.Seq, err error) {
	scanned := 0
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		return scanFrom(v, organizationsName, after, maxScannedOrganizations, func(e entity.Entity) error {
			if isDeleted(&e) == deleted {
				o, err := listedOrganization(ctx, e)
				if err != nil {
					return err
				}
				orgs = append(orgs, o)
			}
			scanned++
			if len(orgs) == limit || scanned == maxScannedOrganizations {
				next = e.Seq
				return errPageFull
			}
			return nil
		})
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return orgs, next, err
}

// HasHadOrganization reports whether an organization has ever been created, even if it was deleted
// since.
func (d *Directory) HasHadOrganization(ctx context.Context) (created bool, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		c, ok, err := storage.ReadCollection(v, entity.Management, organizationsName)
		created = ok && c.NextSeq > 1
		return wrapRead("read collection "+organizationsName, err)
	})
	return created, err
}

// Count returns the number of entities in a collection of the management application.
func (d *Directory) Count(ctx context.Context, collection string) (n uint64, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		c, _, err := storage.ReadCollection(v, entity.Management, collection)
		n = c.Count
		return wrapRead("read collection "+collection, err)
	})
	return n, err
}

// scan calls f for up to limit entities in a collection of the management application, newest
// first.
func scan(v *storage.View, collection string, limit int, f func(entity.Entity) error) error {
	return scanFrom(v, collection, 0, limit, f)
}

func scanFrom(v *storage.View, collection string, after entity.Seq, limit int, f func(entity.Entity) error) error {
	c, ok, err := storage.ReadCollection(v, entity.Management, collection)
	if err != nil {
		return wrapRead("read collection "+collection, err)
	}
	if !ok {
		return nil
	}
	lower, upper := keys.EntityRange(entity.System, entity.Management, c.ID.FirstStorage())
	if after > 0 {
		lower = append(keys.AppendEntity(nil, entity.System, entity.Management, c.ID.FirstStorage(), after), 0)
	}
	it, err := v.Scan(lower, upper) // Listings keep only names, or call reserveRecord.
	if err != nil {
		return wrapRead("list "+collection, err)
	}
	for ok := it.First(); ok && limit > 0; ok = it.Next() {
		e, err := entity.DecodeRecord(it.Value())
		if err == nil {
			err = f(e)
		}
		if err != nil {
			return errors.Join(err, it.Close())
		}
		limit--
	}
	return wrapRead("list "+collection, errors.Join(it.Err(), it.Close()))
}

// Members returns the administrators of an organization.
func (d *Directory) Members(ctx context.Context, org entity.ID) ([]*Account, error) {
	var admins []*Account
	err := d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		admins, err = readMembers(ctx, v, new(listing), org)
		return err
	})
	return admins, err
}

// reserveRecord reserves the memory needed to include size bytes of custom properties in a list
// response, including the copies made during decoding and encoding. It reports whether it
// succeeded. If it fails, the caller should omit the properties instead of failing the request, so
// that one client's large properties cannot break another client's listing.
func reserveRecord(ctx context.Context, size int) bool {
	req := wire.RequestIn(ctx)
	return req == nil || req.Keep(3*size, size)
}

// listedOrganization decodes an organization for a listing, without its settings. If there is not
// enough memory to include the organization's custom properties in the response, it drops all of
// them except passwordHistorySize.
func listedOrganization(ctx context.Context, e entity.Entity) (*Organization, error) {
	o, err := organizationOf(e)
	if err != nil {
		return nil, err
	}
	o.Settings = nil
	if !reserveRecord(ctx, len(o.Properties)) {
		history := o.HistorySize()
		o.Properties = []byte("{}")
		o.Truncated = true
		if history != 0 {
			o.Properties = fmt.Appendf(nil, `{"passwordHistorySize":%d}`, history)
		}
	}
	return o, nil
}

// listing measures the work of listing the organizations, applications and members of one
// organization or administrator.
type listing struct {
	cost int
}

// count adds the size of a record beyond 256 bytes to the cost. discount is 1 for a record that
// is parsed, and higher for one that is only read.
func (l *listing) count(e *entity.Entity, discount int) { l.cost += max(0, len(e.JSON)-256) / discount }

func readMembers(ctx context.Context, v *storage.View, rows *listing, org entity.ID) ([]*Account, error) {
	ids, err := tables.Keys(v, tables.OrgAdmins.Of(org))
	if err != nil {
		return nil, wrapRead("list members of "+org.String(), err)
	}
	admins := make([]*Account, 0, len(ids))
	for _, id := range ids {
		e, ok, err := find(v, entity.Management, adminsName, id)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		rows.count(&e, 1)
		a, err := AccountOf(e, entity.Management)
		if err == nil {
			err = a.readEmailAddresses(v)
		}
		if err != nil {
			return nil, err
		}
		a.loadProperties(ctx, &e)
		admins = append(admins, a)
	}
	return admins, nil
}

// Membership describes an organization that an administrator belongs to, along with its
// applications and members.
type Membership struct {
	Organization *Organization
	Applications []AppName
	Members      []*Account // the organization's administrators; nil unless the caller asked to load them
	Truncated    bool       // whether Applications and Members were omitted because of maxMembershipEntries
}

// Detail selects the lists of a [Membership] that are loaded.
type Detail byte

// Levels of detail. Each includes the lists of the previous one.
const (
	WithoutLists Detail = iota
	WithApplications
	WithMembers
)

// MaxListedOrganizations limits the organizations in a list of an administrator's memberships.
const MaxListedOrganizations = 10_000

// maxMembershipEntries limits the applications and members in a list of memberships. A member
// counts as 10 entries, because its escaped names can take several KiB.
const maxMembershipEntries = 50_000

// maxMembershipCost limits the size of the records that a list of memberships reads, as computed by
// [listing.count]. Other tenants choose that size, and every sign-in lists the memberships.
const maxMembershipCost = 2 << 20

// Memberships returns at most limit organizations that an administrator belongs to, sorted by name,
// and reports whether there are more. Organizations beyond maxMembershipEntries are marked as
// truncated, and those beyond maxMembershipCost are omitted. An error would let others block a
// sign-in by adding the administrator to their organizations.
func (d *Directory) Memberships(ctx context.Context, admin entity.ID, detail Detail, limit int) (list []Membership, more bool, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := organizationIDs(v, admin)
		if err != nil {
			return err
		}
		more = len(ids) > limit
		rows, entries := new(listing), 0
		for _, id := range ids[:min(limit, len(ids))] {
			if rows.cost > maxMembershipCost {
				more = true
				break
			}
			if entries > maxMembershipEntries {
				detail = WithoutLists
			}
			m, err := readMembership(ctx, v, rows, id, detail)
			if err != nil {
				return err
			}
			if m != nil {
				entries += len(m.Applications) + 10*len(m.Members)
				if entries > maxMembershipEntries {
					m.Applications = nil
					m.Members = nil
					m.Truncated = true
				}
				list = append(list, *m)
			}
		}
		return nil
	})
	slices.SortFunc(list, func(a, b Membership) int { return strings.Compare(a.Organization.Key(), b.Organization.Key()) })
	return list, more, err
}

// Describe returns an organization with its applications and members, as selected by detail. It
// returns a Management error if the organization does not exist.
func (d *Directory) Describe(ctx context.Context, org entity.ID, detail Detail) (*Membership, error) {
	var m *Membership
	err := d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		m, err = readMembership(ctx, v, new(listing), org, detail)
		return err
	})
	if err != nil {
		return m, err
	}
	if m == nil {
		return nil, fault.New(fault.Management, "Could not find organization for ID: %s", org)
	}
	return m, nil
}

func readMembership(ctx context.Context, v *storage.View, rows *listing, id entity.ID, detail Detail) (*Membership, error) {
	e, ok, err := find(v, entity.Management, organizationsName, id)
	rows.count(&e, 1)
	if err != nil {
		return nil, err
	}
	if !ok || isDeleted(&e) {
		return nil, nil
	}
	m := new(Membership)
	if m.Organization, err = listedOrganization(ctx, e); err != nil {
		return nil, err
	}
	if detail == WithoutLists {
		return m, nil
	}
	if m.Applications, err = readApplicationNames(v, rows, id, false); err != nil {
		return nil, err
	}
	if detail == WithMembers {
		m.Members, err = readMembers(ctx, v, rows, id)
	}
	return m, err
}

// IsMember reports whether an administrator is a member of an organization.
func (d *Directory) IsMember(ctx context.Context, org, admin entity.ID) (bool, error) {
	var member bool
	err := d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := organizationIDs(v, admin)
		member = slices.Contains(ids, org)
		return err
	})
	return member, err
}
