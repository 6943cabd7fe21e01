// Package apikeys serves the routes that create, list and revoke the API keys of organizations and
// applications. Package directory authenticates the keys.
package apikeys

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Install adds the routes for API keys.
func Install(h *ext.Host) { h.AddRoutes(routes()...) }

// routes returns the routes that manage API keys. They are closed to the keys themselves.
func routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.Org + "/keys", Aliases: []string{route.App + "/keys"}, Handle: listAPIKeys, Needs: route.Registry,
		Allow: route.Members, Audit: route.NotAudited,
		Doc: "Lists API keys, without the keys themselves.", Response: route.List[keyObject]{},
	}, {
		Pattern: "POST " + route.Org + "/keys", Aliases: []string{route.App + "/keys"}, Handle: createAPIKey, Needs: route.Registry,
		Allow: route.Members, Audit: "key.create",
		Doc: "Creates an API key, which only this response contains. Requires `permissions`, `roles` (for applications only) or " +
			"`\"fullAccess\": true`. A limited key also requires `bypassRules` if it can reach a collection with rules.",
		Request: keyRequest{}, Response: route.Result[keyObject]{},
		Example: `{"name": "reports", "permissions": ["get:/orders/**"], "bypassRules": true, "expires": 4102444800000}`,
	}, {
		Pattern: "DELETE " + route.Org + "/keys/{key}", Aliases: []string{route.App + "/keys/{key}"}, Handle: revokeAPIKey,
		Needs: route.Registry,
		Allow: route.Members, Audit: "key.revoke",
		Doc: "Revokes the API key with the given ID.", Response: route.Envelope{},
	}}
}

// Limits on the definition of an API key.
const (
	maxKeyRequest = 8 << 10 // maximum size of the request body, in bytes
	maxKeyName    = 100     // maximum length of the name, in bytes
	maxKeyRoles   = 16
	maxKeyExpiry  = 253402300799999 // end of the year 9999, in Unix milliseconds
)

// keyObject is an API key in a response.
type keyObject struct {
	ID          string   `json:"id"`
	Name        string   `json:"name"`
	Key         string   `json:"key,omitempty" doc:"set only in the response that creates the key"`
	Suffix      string   `json:"suffix"`
	FullAccess  bool     `json:"fullAccess"`
	BypassRules bool     `json:"bypassRules" doc:"whether a limited key is exempt from row-level rules"`
	Roles       []string `json:"roles,omitempty"`
	Permissions []string `json:"permissions,omitempty"`
	Creator     string   `json:"creator"`
	Created     int64    `json:"created" doc:"Unix milliseconds"`
	Expires     int64    `json:"expires,omitempty" doc:"Unix milliseconds"`
	LastUsed    int64    `json:"lastUsed,omitempty" doc:"Unix milliseconds"`
}

func newKeyObject(k *entity.APIKey) keyObject {
	return keyObject{k.ID().String(), k.Name, "", k.Suffix, k.FullAccess, k.BypassRules, k.Roles, k.Permissions, k.Creator.String(), k.Created, k.Expires, k.LastUsed}
}

// keyOwner returns the organization or application whose keys the path names.
func keyOwner(c *route.Call) entity.ID {
	if c.App != nil {
		return c.App.ID
	}
	return c.Org.ID
}

func listAPIKeys(c *route.Call) (*wire.Response, error) {
	list, err := c.Directory.APIKeys(c.Req.Context(), keyOwner(c))
	if err != nil {
		return nil, err
	}
	objects := make([]keyObject, len(list))
	for i := range list {
		objects[i] = newKeyObject(&list[i])
	}
	slices.SortStableFunc(objects, func(x, y keyObject) int { return cmp.Compare(x.Created, y.Created) })
	return wire.Management("get API keys").Field("data", objects), nil
}

func createAPIKey(c *route.Call) (*wire.Response, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	k, bypassIsSet, err := parseAPIKey(body, c.App != nil, c.Now())
	if err != nil {
		return nil, err
	}
	if len(k.Roles) > 0 {
		if err := c.Directory.RequireRoles(c.Req.Context(), c.App, k.Roles); err != nil {
			return nil, err
		}
	}
	c.Req.Audit.Detail = k.Name + ": " + describeAccess(&k)
	var entropy [auth.APIKeyEntropy]byte
	_, _ = rand.Read(entropy[:]) // rand.Read never returns an error.
	text := auth.NewAPIKey(keyOwner(c), entropy)
	k.Hash = sha256.Sum256([]byte(text))
	k.Suffix = text[len(text)-4:]
	k.Creator = c.Req.Principal.ID
	if !k.FullAccess && !bypassIsSet {
		if err := checkReachesNoRules(c, &k); err != nil {
			return nil, err
		}
	}
	if _, err := c.Propose(command.CreateAPIKey{Owner: keyOwner(c), Key: k}); err != nil {
		return nil, err
	}
	// If the request repeats an idempotency key, the command had no effect and text is not valid.
	list, err := c.Directory.APIKeys(c.Req.Context(), keyOwner(c))
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(list, func(stored entity.APIKey) bool { return stored.Hash == k.Hash }) {
		return nil, fault.New(fault.Conflict, "an earlier request with this Idempotency-Key created the API key, which cannot be shown again; revoke it and create another")
	}
	c.Req.Audit.Target = k.ID().String()
	object := newKeyObject(&k)
	object.Key = text
	c.Req.NoStore()
	return wire.Management("create API key").Field("data", object), nil
}

// checkReachesNoRules returns an IllegalArgument error if a limited key can reach a collection that
// has rules, or that will get rules by default. Its creator must then decide whether they apply.
func checkReachesNoRules(c *route.Call, k *entity.APIKey) error {
	reason, err := describeReachableRules(c, k)
	if err != nil {
		return err
	}
	if reason == "" {
		return nil
	}
	message := "missing bypassRules: %s; set it to true to ignore them within the key's permissions, or to false to have them treat the key as a guest"
	return fault.New(fault.IllegalArgument, message, reason).WithProperty("bypassRules")
}

// describeReachableRules says why a limited key can meet rules, or returns "".
func describeReachableRules(c *route.Call, k *entity.APIKey) (string, error) {
	if c.App == nil {
		return "an organization's key can reach collections that have row-level rules", nil
	}
	owned, err := c.Directory.Owned(c.Req.Context(), c.App.Application.Application, c.App.Number)
	if err != nil {
		return "", err
	}
	if owned {
		return "the collections of this application have row-level rules", nil
	}
	name, err := c.Directory.RuledCollection(c.Req.Context(), c.App, k)
	if err != nil {
		return "", err
	}
	if name == "" {
		return "", nil
	}
	return "collection " + name + " has row-level rules", nil
}

// describeAccess summarizes what a key can do, for the audit log.
func describeAccess(k *entity.APIKey) string {
	if k.FullAccess {
		return "full access"
	}
	access := slices.Clone(k.Permissions)
	for _, role := range k.Roles {
		access = append(access, "role "+role)
	}
	if k.BypassRules {
		access = append(access, "bypasses rules")
	}
	return strings.Join(access, "; ")
}

// parseAPIKey parses and validates the body of a request that creates an API key.
// bypassIsSet reports whether the body specifies bypassRules.
func parseAPIKey(body []byte, forApplication bool, now int64) (k entity.APIKey, bypassIsSet bool, err error) {
	if len(body) > maxKeyRequest {
		return k, false, fault.New(fault.IllegalArgument, "the definition of an API key must be at most %d bytes long", maxKeyRequest)
	}
	var in keyRequest
	if json.Unmarshal(body, &in) != nil {
		return k, false, fault.New(fault.IllegalArgument, "body must be a JSON object with name (string), fullAccess and bypassRules (booleans), roles and permissions (lists of strings), and expires (integer)")
	}
	for m := range jsontext.Members(body) {
		if err := fault.CheckKnown("property", m.Name(), "name", "fullAccess", "roles", "permissions", "bypassRules", "expires"); err != nil {
			return k, false, err
		}
	}
	k = entity.APIKey{Application: forApplication, FullAccess: in.FullAccess, Name: strings.TrimSpace(in.Name), Roles: in.Roles, Created: now}
	if in.Expires != nil {
		k.Expires = *in.Expires
	}
	bypassIsSet = in.BypassRules != nil
	k.BypassRules = bypassIsSet && *in.BypassRules && !in.FullAccess
	switch limited := len(in.Roles)+len(in.Permissions) > 0; {
	case k.Name == "" || len(k.Name) > maxKeyName || strings.ContainsFunc(k.Name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return k, false, fault.New(fault.IllegalArgument, "name must be 1 to %d bytes of printable characters", maxKeyName)
	case limited == in.FullAccess:
		return k, false, fault.New(fault.IllegalArgument, `an API key must have either "fullAccess": true, or permissions or roles`)
	case in.FullAccess && bypassIsSet && !*in.BypassRules:
		return k, false, fault.New(fault.IllegalArgument, "bypassRules must not be false for a key with full access, to which no rules apply")
	case len(in.Roles) > 0 && !forApplication:
		return k, false, fault.New(fault.IllegalArgument, "an organization's key cannot have roles, because roles belong to one application; use permissions")
	case len(in.Roles) > maxKeyRoles:
		return k, false, fault.New(fault.IllegalArgument, "too many roles (maximum %d)", maxKeyRoles)
	case in.Expires != nil && (k.Expires <= now || k.Expires > maxKeyExpiry):
		return k, false, fault.New(fault.IllegalArgument, "expires must be a future time in milliseconds since the Unix epoch; omit it for a key that never expires")
	}
	for _, text := range in.Permissions {
		p, err := auth.ParsePermission(text)
		if err != nil {
			return k, false, err
		}
		if ops, _, ok := strings.Cut(strings.TrimSpace(text), ":"); !ok || ops == "" || ops[0] == '/' {
			return k, false, fault.New(fault.IllegalArgument, `permission %.100q must start with its operations, as in "get:/orders/**" or "get,post,put,delete:/orders/**"`, text)
		}
		if strings.Contains(p.String(), "${user}") {
			return k, false, fault.New(fault.IllegalArgument, "permissions of an API key must not contain ${user}, because a key is not a user")
		}
		k.Permissions = append(k.Permissions, p.String())
	}
	return k, bypassIsSet, auth.CheckSize(k.Permissions)
}

func revokeAPIKey(c *route.Call) (*wire.Response, error) {
	id, ok := entity.ParseID(c.Segment("key"))
	if !ok { // Do not repeat the segment, because it may be the key itself.
		return nil, fault.New(fault.IllegalArgument, "the path must end with the ID of an API key")
	}
	list, err := c.Directory.APIKeys(c.Req.Context(), keyOwner(c))
	if err != nil {
		return nil, err
	}
	for i := range list {
		if k := &list[i]; k.ID() == id {
			c.Req.Audit.Target, c.Req.Audit.Detail = id.String(), k.Name+": "+describeAccess(k)
		}
	}
	if _, err := c.Propose(command.RevokeAPIKey{Owner: keyOwner(c), ID: id}); err != nil {
		return nil, err
	}
	return wire.Management("revoke API key"), nil
}
