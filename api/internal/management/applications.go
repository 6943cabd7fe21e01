package management

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

func (c *call) listAllApplications() (*wire.Response, error) {
	apps, err := c.dir.AllApplications(c.Req.Context(), c.Req.Query("deleted") == "true", 10_000)
	if err != nil {
		return nil, err
	}
	return wire.Management("get applications").Field("status", "ok").Field("applications", directory.ApplicationIDsByName(apps)), nil
}

func (c *call) listApplications() (*wire.Response, error) {
	apps, err := c.dir.Applications(c.Req.Context(), c.Org.ID, c.Req.Query("deleted") == "true")
	if err != nil {
		return nil, err
	}
	return wire.Management("get organization application").Field("data", directory.ApplicationIDsByName(apps)), nil
}

// newApplication chooses the ID, client secret and partition of a new application. The application
// starts with the access mode from the server's configuration.
func (h *Handlers) newApplication(name string, sandbox bool) (command.NewApplication, error) {
	id := entity.NewID()
	secret, err := h.dir.NewClientSecret(auth.OwnerApplication, id)
	if err != nil {
		return command.NewApplication{}, err
	}
	partition, err := h.cluster.ChoosePartition(sandbox)
	return command.NewApplication{ID: id, Name: name, Partition: partition, Secret: string(secret.Value), Open: sandbox, Owned: h.cfg.NewApplications == AccessOwner}, err
}

// applicationName validates and normalizes the name of a new application. The name may be prefixed
// with the organization's name and a slash.
func applicationName(org *directory.Organization, name string) (string, error) {
	name = strings.ToLower(name)
	if prefix, bare, ok := strings.Cut(name, "/"); ok {
		if prefix != org.Key() {
			return "", illegalArgument("application %q does not belong to organization %q", name, org.Name)
		}
		name = bare
	}
	if name == "" {
		return "", illegalArgument("The 'name' parameter is required and cannot be empty: {\"name\":\"new-application-name\"}")
	}
	for _, c := range []byte(name) {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '_' && c != '-' && c != '.' {
			return "", illegalArgument("application name must contain only letters, digits, underscores, hyphens and periods")
		}
	}
	switch name {
	// These names are reserved for the literal segment in paths such as /{org}/apps/{app}.
	case "apps", "applications", "a":
		return "", illegalArgument("application name %q is reserved", name)
	}
	return name, directory.CheckName("name", name)
}

func (c *call) createApplication() (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	given, access := a.Get("name"), a.Get("access")
	if a.Err != nil {
		return nil, a.Err
	}
	if kind, err := c.Req.Kind(); err == nil && kind == wire.JSONBody {
		text, err := c.Req.JSON()
		if err != nil {
			return nil, err
		}
		// Usergrid clients send extra JSON fields, so reject an unknown field only if it is likely
		// to be a misspelled setting.
		for m := range jsontext.Members(text) {
			if err := fault.CheckSpelling("setting", m.Name(), "name", "access"); err != nil {
				return nil, err
			}
		}
	}
	name, err := applicationName(c.Org, given)
	if err != nil {
		return nil, err
	}
	app, err := c.newApplication(name, false)
	if err == nil && access != "" {
		app.Owned, err = parseAccessMode(access)
	}
	if err != nil {
		return nil, err
	}
	activity, err := c.activityOps(event{
		verb: "create", sentence: "created a new application named", name: name,
		objectType: "Application", typ: "application_info", object: app.ID, organization: c.Org.ID,
	})
	if err != nil {
		return nil, err
	}
	if _, err := c.ProposeIn(entity.Management, c.Now(), command.CreateApplication{Organization: c.Org.ID, Application: app}, activity...); err != nil {
		return nil, err
	}
	if c.app, err = c.dir.Application(c.Req.Context(), c.Org.ID.String(), name); err != nil {
		return nil, err
	}
	// Build the response without reading the application's data. A new application has no
	// collections to list, and this node may not host a replica of the application.
	rendered, err := directory.AppendApplicationEntity(nil, &c.app.Application, &c.app.Record, nil, true)
	if err != nil {
		return nil, err
	}
	return wire.Management("new application for organization").
		Field("data", map[string]string{c.app.FullName(): c.app.ID.String()}).
		Field("entities", []json.RawMessage{rendered}), nil
}

// activityOps returns the commands that record e as an activity. It returns nil if the caller is
// not an administrator.
func (c *call) activityOps(e event) ([]command.Op, error) {
	p := c.Req.Principal
	if !p.IsAdmin() {
		return nil, nil
	}
	members, err := c.memberIDs(e.organization)
	if err != nil {
		return nil, err
	}
	return []command.Op{e.createCommand(&directory.Account{ID: p.ID, Name: p.Name, Email: p.Email}, members, c.Now())}, nil
}

// applicationResponse returns a response with the common fields that identify an application of the
// organization.
func (c *call) applicationResponse(action string, id entity.ID, name string) *wire.Response {
	return wire.Management(action).
		Field("application", id.String()).
		RawField("params", c.Req.AppendParams(nil)).
		Field("organization", c.Org.Key()).
		Field("applicationName", name)
}

func (c *call) showApplication() (*wire.Response, error) {
	rendered, err := c.applicationEntity(c.app)
	if err != nil {
		return nil, err
	}
	return c.applicationResponse("get", c.app.ID, c.app.Name).
		Field("uri", c.Req.BaseURL()+"/"+c.app.FullName()).
		Field("entities", []json.RawMessage{rendered}), nil
}

// restorePassword is the name of the query parameter that carries the password required to restore
// a deleted application.
const restorePassword = "restore_password"

func (c *call) deleteApplication() (*wire.Response, error) {
	identifier := c.segment("app")
	confirmed := cmp.Or(c.Req.Query("confirm_application_identifier"), c.Req.Query("confirm_application_id"))
	if !strings.EqualFold(confirmed, identifier) && (confirmed != "" || !c.cfg.DeleteUnconfirmed) {
		return nil, illegalArgument("Cannot delete application without supplying correct application name: confirm_application_identifier must be %q", identifier)
	}
	purgeAt, err := c.purgeTime()
	if err != nil {
		return nil, err
	}
	if c.appDeleted {
		if err := c.startPurge(); err != nil {
			return nil, err
		}
		return c.applicationResponse("delete", c.app.ID, c.app.Name), nil
	}
	op := command.DeleteApplication{Organization: c.Org.ID, Application: c.app.ID, PurgeAt: purgeAt}
	lock, err := c.restoreLockOp(command.DeletedApplications(), c.app.ID)
	if err != nil {
		return nil, err
	}
	if _, err := c.Propose(op, lock); err != nil {
		return nil, err
	}
	return c.applicationResponse("delete", c.app.ID, c.app.Name), nil
}

// purgeTime returns the time, in Unix milliseconds, at which the data of the application or
// organization that the request deletes is purged. With purge=true, which only the superuser may
// specify, there is no retention period.
func (c *call) purgeTime() (int64, error) {
	immediately, err := c.Req.BoolQuery("purge")
	switch {
	case err != nil:
		return 0, err
	case !immediately:
		return c.Req.Time().Add(c.cfg.PurgeAfter).UnixMilli(), nil
	case c.Req.Principal.Kind != auth.Superuser:
		return 0, fault.New(fault.Unauthorized, "purge=true requires the superuser, because purged data cannot be restored")
	}
	c.Req.Audit.Detail = "purge=true"
	return c.Now(), nil
}

// restoreLockOp returns the command that protects a deleted application or organization with a
// restore password, by storing the password's hash. Only the superuser can set such a password. If
// the delete request has no password, the command clears the stored hash.
func (c *call) restoreLockOp(rules command.Rules, id entity.ID) (command.Op, error) {
	fields := directory.Fields{directory.RestoreLock: json.RawMessage("null")}
	if password := c.Req.Query(restorePassword); password != "" && c.Req.Principal.Kind == auth.Superuser {
		hash, err := c.Passwords.Hash(c.Req.Context(), password)
		if err != nil {
			return nil, err
		}
		fields.Set(directory.RestoreLock, string(hash))
	}
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: fields.JSON()}, nil
}

// checkRestorePassword checks the request's password against the hash stored by restoreLockOp. The
// superuser does not need the password.
func (c *call) checkRestorePassword(hash string) error {
	if hash == "" || c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	ok, err := c.Passwords.Is(c.Req.Context(), []byte(hash), c.Req.Query(restorePassword))
	if err == nil && !ok {
		err = illegalArgument("restore_password is missing or incorrect")
	}
	return err
}

// restoreApplication restores a deleted application, which is identified by its UUID.
func (c *call) restoreApplication() (*wire.Response, error) {
	id, ok := entity.ParseID(c.segment("deleted"))
	if !ok {
		return nil, fault.New(fault.EntityNotFound, "Deleted application ID %q not found", c.segment("deleted"))
	}
	deleted, err := c.dir.DeletedApplication(c.Req.Context(), c.Org.ID, id)
	if err != nil {
		return nil, err
	}
	if deleted == nil {
		return nil, fault.New(fault.EntityNotFound, "Deleted application ID %s not found", id)
	}
	if err := c.checkRestorePassword(deleted.Lock); err != nil {
		return nil, err
	}
	secret, err := c.dir.NewClientSecret(auth.OwnerApplication, id)
	if err != nil {
		return nil, err
	}
	activity, err := c.activityOps(event{
		verb: "restore", sentence: "restored an application named", name: deleted.Name,
		objectType: "Application", typ: "application_info", object: id, organization: c.Org.ID,
	})
	if err != nil {
		return nil, err
	}
	_, err = c.ProposeIn(entity.Management, c.Now(), command.RestoreApplication{
		Organization: c.Org.ID, Application: id, Secret: secret,
	}, activity...)
	if err != nil {
		return nil, err
	}
	_, name, _ := strings.Cut(deleted.Name, "/")
	return c.applicationResponse("restore", id, name), nil
}

func (c *call) applicationCredentials() (*wire.Response, error) {
	return c.credentials(command.Applications().Collection, auth.OwnerApplication, c.app.ID,
		"get application client credentials", "generate application client credentials")
}

// applicationKeys handles /{org}/{app}/credentials. Application users and guests can never use this
// route, even if they have unrestricted access to the application.
func (c *call) applicationKeys() (*wire.Response, error) {
	resp, err := c.credentials(command.Applications().Collection, auth.OwnerApplication, c.Req.App.ID,
		"get application keys", "generate application keys")
	if err != nil {
		return nil, err
	}
	return resp.Field("status", "ok"), nil
}
