package management

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func listAllApplications(c *route.Call) (*wire.Response, error) {
	apps, err := c.Directory.AllApplications(c.Req.Context(), c.Req.Query("deleted") == "true", 10_000)
	if err != nil {
		return nil, err
	}
	return wire.Management("get applications").Field("status", "ok").Field("applications", directory.ApplicationIDsByName(apps)), nil
}

func listApplications(c *route.Call) (*wire.Response, error) {
	apps, err := c.Directory.Applications(c.Req.Context(), c.Org.ID, c.Req.Query("deleted") == "true")
	if err != nil {
		return nil, err
	}
	return wire.Management("get organization application").Field("data", directory.ApplicationIDsByName(apps)), nil
}

// newApplication chooses the ID, client secret and partition of a new application. The application
// starts with the access mode from the server's configuration.
func (h *Handlers) newApplication(name string, sandbox bool) (command.NewApplication, error) {
	id := entity.NewID()
	secret, err := h.Directory.NewClientSecret(auth.OwnerApplication, id)
	if err != nil {
		return command.NewApplication{}, err
	}
	partition, err := h.Cluster.ChoosePartition(sandbox)
	open := h.cfg.NewApplications == AccessOpen || (sandbox && h.cfg.LocalSandboxes)
	return command.NewApplication{ID: id, Name: name, Partition: partition, Secret: string(secret.Value), Open: sandbox, Owned: !open}, err
}

// choiceOps returns the commands that must follow the creation of app. They record that the access
// mode "open" was chosen, unless app is a sandbox that is open by default.
func (h *Handlers) choiceOps(app *command.NewApplication) []command.Op {
	if app.Owned || (app.Open && h.cfg.NewApplications != AccessOpen) {
		return nil
	}
	return []command.Op{directory.RecordOpenChoice(app.ID, true)}
}

// applicationName validates and normalizes the name of a new application. The name may be prefixed
// with the organization's name and a slash.
func applicationName(org *directory.Organization, name string) (string, error) {
	name = casefold.String(name)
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
		isLetter := 'a' <= c && c <= 'z'
		isDigit := '0' <= c && c <= '9'
		isPunctuation := c == '_' || c == '-' || c == '.'
		if !isLetter && !isDigit && !isPunctuation {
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

func (h *Handlers) createApplication(c *route.Call) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	given := a.Get("name")
	access := a.Get("access")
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
	if err := h.mayAddApplication(c); err != nil {
		return nil, err
	}
	app, err := h.newApplication(name, false)
	if err != nil {
		return nil, err
	}
	if access != "" {
		if app.Owned, err = parseAccessMode(access); err != nil {
			return nil, err
		}
	}
	activity, err := h.activityOps(c, event{
		verb: "create", sentence: "created a new application named", name: name,
		objectType: "Application", typ: "application_info", object: app.ID, organization: c.Org.ID,
	})
	if err != nil {
		return nil, err
	}
	then := slices.Concat(activity, h.choiceOps(&app))
	if _, err := c.ProposeIn(entity.Management, c.Now(), command.CreateApplication{Organization: c.Org.ID, Application: app}, then...); err != nil {
		return nil, err
	}
	if c.App, err = c.Directory.Application(c.Req.Context(), c.Org.ID.String(), name); err != nil {
		return nil, err
	}
	// Build the response without reading the application's data. A new application has no
	// collections to list, and this node may not host a replica of the application.
	rendered, err := directory.AppendApplicationEntity(nil, &c.App.Application, &c.App.Record, nil, 0, true)
	if err != nil {
		return nil, err
	}
	return wire.Management("new application for organization").
		Field("data", map[string]string{c.App.FullName(): c.App.ID.String()}).
		Field("entities", []json.RawMessage{rendered}), nil
}

// activityOps returns the commands that record e as an activity. It returns nil if the caller is
// not an administrator. It first deletes old activities to make room.
func (h *Handlers) activityOps(c *route.Call, e event) ([]command.Op, error) {
	p := c.Req.Principal
	if !p.IsAdmin() {
		return nil, nil
	}
	if err := h.pruneActivities(c, e.organization); err != nil {
		return nil, err
	}
	members, err := memberIDs(c, e.organization)
	if err != nil {
		return nil, err
	}
	return []command.Op{e.createCommand(&directory.Account{ID: p.ID, Name: p.Name, Email: p.Email}, members, c.Now())}, nil
}

// applicationResponse returns a response with the common fields that identify an application of the
// organization.
func applicationResponse(c *route.Call, action string, id entity.ID, name string) *wire.Response {
	return wire.Management(action).
		Field("application", id.String()).
		RawField("params", c.Req.AppendParams(nil)).
		Field("organization", c.Org.Key()).
		Field("applicationName", name)
}

func showApplication(c *route.Call) (*wire.Response, error) {
	rendered, err := applicationEntity(c, c.App)
	if err != nil {
		return nil, err
	}
	return applicationResponse(c, "get", c.App.ID, c.App.Name).
		Field("uri", c.Req.BaseURL()+"/"+c.App.FullName()).
		RawField("entities", slices.Concat([]byte("["), []byte(rendered), []byte("]"))), nil
}

// restorePassword is the name of the query parameter that carries the password required to restore
// a deleted application.
const restorePassword = "restore_password"

func (h *Handlers) deleteApplication(c *route.Call) (*wire.Response, error) {
	identifier := c.Segment("app")
	confirmed := cmp.Or(c.Req.Query("confirm_application_identifier"), c.Req.Query("confirm_application_id"))
	if !strings.EqualFold(confirmed, identifier) && (confirmed != "" || !h.cfg.DeleteUnconfirmed) {
		return nil, illegalArgument("Cannot delete application without supplying correct application name: confirm_application_identifier must be %q", identifier)
	}
	purgeAt, err := h.purgeTime(c)
	if err != nil {
		return nil, err
	}
	if c.AppDeleted {
		if err := startPurge(c); err != nil {
			return nil, err
		}
		return applicationResponse(c, "delete", c.App.ID, c.App.Name), nil
	}
	op := command.DeleteApplication{Organization: c.Org.ID, Application: c.App.ID, PurgeAt: purgeAt}
	lock, err := h.restoreLockOp(c, command.DeletedApplications(), c.App.ID)
	if err != nil {
		return nil, err
	}
	if _, err := c.Propose(op, lock); err != nil {
		return nil, err
	}
	return applicationResponse(c, "delete", c.App.ID, c.App.Name), nil
}

// purgeTime returns the time, in Unix milliseconds, at which the data of the application or
// organization that the request deletes is purged. With purge=true, which only the superuser may
// specify, there is no retention period.
func (h *Handlers) purgeTime(c *route.Call) (int64, error) {
	immediately, err := c.Req.BoolQuery("purge")
	switch {
	case err != nil:
		return 0, err
	case !immediately:
		return c.Req.Time().Add(h.Cluster.ClockSetback() + h.cfg.PurgeAfter).UnixMilli(), nil
	case c.Req.Principal.Kind != auth.Superuser:
		return 0, fault.New(fault.Unauthorized, "purge=true requires the superuser, because purged data cannot be restored")
	}
	c.Req.Audit.Detail = "purge=true"
	return c.Now(), nil
}

// restoreLockOp returns the command that protects a deleted application or organization with a
// restore password, by storing the password's hash. Only the superuser can set such a password. If
// the delete request has no password, the command clears the stored hash.
func (h *Handlers) restoreLockOp(c *route.Call, rules command.Rules, id entity.ID) (command.Op, error) {
	fields := directory.Fields{directory.RestoreLock: json.RawMessage("null")}
	if password := c.Req.Query(restorePassword); password != "" && c.Req.Principal.Kind == auth.Superuser {
		hash, err := h.Passwords.Hash(c.Req.Context(), password)
		if err != nil {
			return nil, err
		}
		fields.Set(directory.RestoreLock, string(hash))
	}
	return command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: fields.JSON()}, nil
}

// checkRestorePassword checks the request's password against the hash stored by restoreLockOp. The
// superuser does not need the password.
func (h *Handlers) checkRestorePassword(c *route.Call, hash string) error {
	if hash == "" || c.Req.Principal.Kind == auth.Superuser {
		return nil
	}
	ok, err := h.Passwords.Is(c.Req.Context(), []byte(hash), c.Req.Query(restorePassword))
	if err != nil {
		return err
	}
	if !ok {
		return illegalArgument("restore_password is missing or incorrect")
	}
	return nil
}

// restoreApplication restores a deleted application, which is identified by its UUID.
func (h *Handlers) restoreApplication(c *route.Call) (*wire.Response, error) {
	id, ok := entity.ParseID(c.Segment("deleted"))
	if !ok {
		return nil, fault.New(fault.EntityNotFound, "Deleted application ID %q not found", c.Segment("deleted"))
	}
	deleted, err := c.Directory.DeletedApplication(c.Req.Context(), c.Org.ID, id)
	if err != nil {
		return nil, err
	}
	if deleted == nil {
		return nil, fault.New(fault.EntityNotFound, "Deleted application ID %s not found", id)
	}
	if err := h.checkRestorePassword(c, deleted.Lock); err != nil {
		return nil, err
	}
	secret, err := c.Directory.NewClientSecret(auth.OwnerApplication, id)
	if err != nil {
		return nil, err
	}
	activity, err := h.activityOps(c, event{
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
	return applicationResponse(c, "restore", id, name), nil
}

func applicationCredentials(c *route.Call) (*wire.Response, error) {
	return credentials(c, command.Applications().Collection, auth.OwnerApplication, c.App.ID,
		"get application client credentials", "generate application client credentials")
}

// applicationKeys handles /{org}/{app}/credentials. Application users and guests can never use this
// route, even if they have unrestricted access to the application.
func applicationKeys(c *route.Call) (*wire.Response, error) {
	if c.Req.Method() == "POST" {
		if err := c.Req.RejectEntityData("credentials"); err != nil {
			return nil, err
		}
	}
	resp, err := credentials(c, command.Applications().Collection, auth.OwnerApplication, c.Req.App.ID,
		"get application keys", "generate application keys")
	if err != nil {
		return nil, err
	}
	return resp.Field("status", "ok"), nil
}

// startPurge ends the retention period of the deleted application c.App by making its purge task
// due. A concurrent restore removes that task, so a restored application is never purged.
func startPurge(c *route.Call) error {
	var task entity.Task
	var found bool
	err := c.Read(entity.Management, func(v *storage.View) (err error) {
		task, found, err = tables.Tasks.Get(v, c.App.ID)
		return err
	})
	switch {
	case err != nil:
	case !found:
		err = fault.New(fault.Conflict, "application %s has no purge task; if it is still listed as deleted, restore it and then purge it", c.App.FullName())
	case task.State == entity.TaskDead:
		_, err = c.Propose(command.RetryTask{ID: task.ID})
	// A purge that has started keeps its schedule, because it may be waiting for uploads to finish.
	case task.Step == 0 && task.NotBefore > c.Now():
		_, err = c.Propose(command.ScheduleTask{ID: task.ID, NotBefore: c.Now()})
	}
	return err
}
