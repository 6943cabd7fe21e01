package directory

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"strings"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// AdminObject is the management API's representation of an administrator.
type AdminObject struct {
	ID            string                        `json:"uuid"`
	ApplicationID string                        `json:"applicationId"`
	Username      string                        `json:"username"`
	Name          string                        `json:"name"`
	Email         string                        `json:"email"`
	Activated     bool                          `json:"activated"`
	Confirmed     bool                          `json:"confirmed"`
	Disabled      bool                          `json:"disabled"`
	AdminUser     bool                          `json:"adminUser"`
	Display       string                        `json:"displayEmailAddress"`
	HTMLDisplay   string                        `json:"htmldisplayEmailAddress"`
	Properties    json.RawMessage               `json:"properties"`
	Truncated     bool                          `json:"propertiesTruncated,omitempty"`
	Token         string                        `json:"token,omitempty"`
	Organizations map[string]OrganizationObject `json:"organizations,omitzero"`

	OrganizationsTruncated bool `json:"organizationsTruncated,omitempty" doc:"whether further organizations were omitted"`
}

// NewAdminObject returns the API representation of an administrator, without organizations.
// The account must come from a list of members; for any other, use [Directory.DescribeAdmin].
func NewAdminObject(a *Account) AdminObject {
	o := AdminObject{
		ID: a.ID.String(), ApplicationID: entity.ManagementID.String(),
		Username: a.Username, Name: a.Name, Email: a.Email,
		Activated: a.Activated, Confirmed: a.Confirmed, Disabled: a.Disabled, AdminUser: true,
		Display: a.Email, HTMLDisplay: mailtoLink(a.Email), Properties: a.properties,
	}
	if a.properties == nil {
		o.Properties = []byte("{}")
		o.Truncated = true
	}
	if strings.TrimSpace(a.Name) != "" {
		o.Display = fmt.Sprintf("%s <%s>", a.Name, a.Email)
		o.HTMLDisplay = fmt.Sprintf("%s &lt;%s&gt;", html.EscapeString(a.Name), mailtoLink(a.Email))
	}
	return o
}

func mailtoLink(address string) string {
	safe := html.EscapeString(address)
	return `<a href="mailto:` + safe + `">` + safe + `</a>`
}

// OrganizationObject is the management API's representation of an organization. Nil optional fields
// are omitted, so each endpoint can return a different subset.
type OrganizationObject struct {
	ID           string                 `json:"uuid"`
	Name         string                 `json:"name"`
	History      *int64                 `json:"passwordHistorySize,omitempty"`
	Properties   json.RawMessage        `json:"properties"`
	Truncated    bool                   `json:"propertiesTruncated,omitempty"`
	Applications map[string]string      `json:"applications,omitzero"`
	Users        map[string]AdminObject `json:"users,omitzero"`

	ListsTruncated bool `json:"listsTruncated,omitempty" doc:"whether the applications and users were omitted to limit the response; request the organization to get them"`
	// Invited is true if the administrator whom the response describes has been invited to the
	// organization but is not yet a member.
	Invited bool `json:"invited,omitempty"`
}

// NewOrganizationObject returns the API representation of an organization. It includes the password
// history size if history is true.
func NewOrganizationObject(o *Organization, history bool) OrganizationObject {
	obj := OrganizationObject{ID: o.ID.String(), Name: o.Name, Properties: o.Properties, Truncated: o.Truncated}
	if history {
		n := o.HistorySize()
		obj.History = &n
	}
	return obj
}

// ApplicationIDsByName returns a map from application name to UUID.
func ApplicationIDsByName(apps []AppName) map[string]string {
	m := make(map[string]string, len(apps))
	for _, a := range apps {
		m[a.Name] = a.ID.String()
	}
	return m
}

func userMap(admins []*Account) map[string]AdminObject {
	m := make(map[string]AdminObject, len(admins))
	for _, a := range admins {
		m[a.Username] = NewAdminObject(a)
	}
	return m
}

// OrganizationObjectsByName returns the API representation of each organization in list, keyed by
// name. Unless shallow is true, each one includes the organization's applications and any members
// that were loaded.
func OrganizationObjectsByName(list []Membership, shallow bool) map[string]OrganizationObject {
	m := make(map[string]OrganizationObject, len(list))
	for i := range list {
		o := NewOrganizationObject(list[i].Organization, false)
		if !shallow {
			o.Applications = ApplicationIDsByName(list[i].Applications)
			o.ListsTruncated = list[i].Truncated
			if list[i].Members != nil {
				o.Users = userMap(list[i].Members)
			}
		}
		m[list[i].Organization.Key()] = o
	}
	return m
}

// Object returns the API representation of the organization, including its applications and
// members.
func (m *Membership) Object() OrganizationObject {
	obj := NewOrganizationObject(m.Organization, true)
	obj.Applications, obj.Users = ApplicationIDsByName(m.Applications), userMap(m.Members)
	return obj
}

// maxSuperuserOrganizations is the maximum number of organizations included in the superuser's
// profile.
const maxSuperuserOrganizations = 10

// OrganizationsOf returns the organizations to include in an administrator's profile. These are the
// organizations that the administrator belongs to or, for the superuser, the newest organizations
// in the cluster. It also reports whether there are more.
func (d *Directory) OrganizationsOf(ctx context.Context, a *Account, detail Detail) (list []Membership, more bool, err error) {
	if !a.Superuser() {
		return d.Memberships(ctx, a.ID, detail, MaxListedOrganizations)
	}
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		rows, scanned := new(listing), 0
		return scan(v, organizationsName, maxSuperuserOrganizations+1, func(e entity.Entity) error {
			scanned++
			if scanned > maxSuperuserOrganizations {
				more = true
				return nil
			}
			m, err := readMembership(ctx, v, rows, e.ID, detail)
			if m != nil {
				list = append(list, *m)
			}
			return err
		})
	})
	return list, more, err
}
