package entities

import (
	"cmp"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// auditCommand classifies a request for the application itself or for a reserved word.
func auditCommand(req *wire.Request) {
	switch segments := req.Segments(); {
	case len(segments) == 0:
		if req.Method() == "PUT" {
			req.Audit.Action = "application.update"
		}
	case req.Method() != "GET" && strings.EqualFold(segments[0], "resetroles"):
		req.Audit.Action = "role.reset"
	case req.Method() != "GET" && strings.EqualFold(segments[0], "rolenames"):
		req.Audit.Action = "role.update"
	}
}

// auditAction returns the audit log's action for the call's path, or "" for ordinary requests. It
// uses only the path, so that it also classifies requests that are then denied.
func auditAction(c *Call) string {
	r := &c.resource
	method := c.Req.Method()
	grantee := c.Type.Grantee
	if grantee == schema.User && len(r.segments) == 3 && casefold.Contains(c.Kind.Commands, r.segments[2]) {
		return "user." + strings.ToLower(r.segments[2])
	}
	switch {
	case method == "GET":
		return ""
	case r.form == FormSubresource && r.subresource.ReadOnly:
		return ""
	case r.form == FormSubresource:
		return "collection." + strings.TrimPrefix(r.subresource.Name, "_")
	case r.form == FormRelation:
		return relationAction(c)
	case method == "DELETE" && r.form == FormCollection && grantee != schema.Role:
		return "entities.delete"
	case grantee == schema.Role, c.Kind.Audited:
		return strings.TrimSuffix(c.Type.Collection, "s") + map[string]string{"POST": ".create", "PUT": ".update", "DELETE": ".delete"}[method]
	case method == "PUT" && r.form == FormCollection:
		return "entities.update"
	case method == "DELETE" && grantee != schema.NoGrantee && !r.dataOnly:
		return strings.TrimSuffix(c.Type.Collection, "s") + ".delete"
	}
	return ""
}

// relationAction returns the action for a write to a relation. A path can reach users, groups and
// roles through connections, so the last two of them in the path determine the action.
func relationAction(c *Call) (action string) {
	_, _, rest := c.Relation()
	owner := c.Type
	for _, segment := range rest {
		name, _ := CutParams(segment)
		word := inflect.Collection(name)
		if word == "permissions" && owner.Grantee != schema.NoGrantee {
			return strings.TrimSuffix(owner.Collection, "s") + ".permissions"
		}
		if word == "rolenames" {
			word = schema.Role.Type().Collection
		}
		for _, next := range []*schema.Type{schema.User.Type(), schema.Group.Type(), schema.Role.Type()} {
			if word == next.Collection {
				action = cmp.Or(membershipAction(owner, next), membershipAction(next, owner), action)
				owner = next
			}
		}
	}
	return action
}

// membershipAction returns the action for adding or removing a member, or "" if there is none.
func membershipAction(member, of *schema.Type) string {
	switch {
	case member.Grantee == schema.User && of.Grantee == schema.Role:
		return "user.roles"
	case member.Grantee == schema.Group && of.Grantee == schema.Role:
		return "group.roles"
	case member.Grantee == schema.User && of.Grantee == schema.Group:
		return "group.members"
	}
	return ""
}

// auditOp classifies what only a request's command reveals: which permissions it changes, which
// roles it creates, whether its body sets a password, and whether it is a batch that deletes
// several entities.
func auditOp(c *Call, op command.Op) {
	a := &c.Req.Audit
	switch op := op.(type) {
	case command.SetPermissions:
		a.Action = cmp.Or(a.Action, strings.TrimSuffix(op.Collection, "s")+".permissions")
		if len(op.Add) > 0 {
			a.Detail = "grant " + strings.Join(op.Add, " ")
		} else if len(op.Remove) > 0 {
			a.Detail = "revoke " + strings.Join(op.Remove, " ")
		}
	case command.CreateEntities:
		if a.Action == "role.create" {
			for i := range op.Items {
				name, _ := jsontext.FindText(op.Items[i].JSON, "name")
				a.AddDetail(name)
			}
		}
	case command.SetCredential:
		if op.Credential.Kind == entity.CredentialPassword || op.Credential.Kind == entity.CredentialPin {
			a.Action = cmp.Or(a.Action, "user.credentials")
		}
	case command.Batch:
		deletes := 0
		for _, part := range op.Ops {
			if _, ok := command.Main(part).(command.DeleteEntity); ok {
				deletes++
			}
		}
		if deletes > 1 && !c.HasQueryCondition() { // The path of a write by query determines its action.
			a.Action = "entities.delete"
		}
	}
}
