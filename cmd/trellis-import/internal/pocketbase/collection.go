package pocketbase

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/internal/importer"
)

// field describes a column of a PocketBase collection.
type field struct {
	Name   string `json:"name"`
	Type   string `json:"type"`
	Hidden bool   `json:"hidden"` // whether only superusers can access the field
	Unique bool   `json:"unique"` // replaced by indexes in PocketBase 0.14
	fieldOptions
	Options fieldOptions `json:"options"` // nested options, as stored before PocketBase 0.23
}

type fieldOptions struct {
	CollectionID  string   `json:"collectionId"` // target collection of a relation
	CascadeDelete bool     `json:"cascadeDelete"`
	MaxSelect     *int     `json:"maxSelect"` // maximum number of values
	Protected     bool     `json:"protected"` // whether downloading the file requires a token
	OnlyDomains   []string `json:"onlyDomains"`
	ExceptDomains []string `json:"exceptDomains"`
}

// isSingle reports whether the field holds at most one value.
func (f field) isSingle() bool { return f.MaxSelect == nil || *f.MaxSelect <= 1 }

// collection describes a PocketBase collection.
type collection struct {
	id, name, typ string
	fields        map[string]field
	// rules holds the collection's PocketBase API rules, keyed by name (such as "listRule"). Rules
	// that allow only superusers are omitted.
	rules map[string]string
	auth  authOptions

	target          string // name of the Trellis collection
	isUsers         bool   // whether the records are imported as users
	usernameIsEmail bool   // whether the email address serves as the username of any user
	properties      *importer.Properties
}

func (c *collection) isAuth() bool { return c.typ == "auth" }

// legacyUsers is the table that held the accounts before PocketBase 0.8 added auth collections.
const legacyUsers = "_users"

func legacyUsersCollection() *collection {
	const self = "id = " + callerID
	c := &collection{id: legacyUsers, name: legacyUsers, typ: "auth", fields: map[string]field{}, rules: map[string]string{"listRule": self, "viewRule": self}}
	c.addImplicitFields()
	return c
}

func collectionOf(row map[string]any) (*collection, error) {
	text := func(name string) string { s, _ := row[name].(string); return s }
	c := &collection{id: text("id"), name: text("name"), typ: cmp.Or(text("type"), "base"), fields: map[string]field{}, rules: map[string]string{}}
	switch {
	case c.typ == "view":
		return c, nil
	case c.typ != "base" && !c.isAuth():
		return nil, fmt.Errorf("collection %s has the unknown type %q", c.name, c.typ)
	}
	for _, name := range []string{"listRule", "viewRule", "createRule", "updateRule", "deleteRule"} {
		if rule, ok := row[name].(string); ok {
			c.rules[name] = rule
		}
	}
	if options := text("options"); c.isAuth() && options != "" {
		if err := json.Unmarshal([]byte(options), &c.auth); err != nil {
			return nil, fmt.Errorf("invalid options of collection %s: %w", c.name, err)
		}
	}
	fields, legacy := text("fields"), false
	if fields == "" {
		fields, legacy = text("schema"), true // Before PocketBase 0.23, the fields column was named "schema".
	}
	var list []field
	if err := json.Unmarshal([]byte(fields), &list); err != nil {
		return nil, fmt.Errorf("invalid fields of collection %s: %w", c.name, err)
	}
	for _, f := range list {
		f.CollectionID = cmp.Or(f.CollectionID, f.Options.CollectionID)
		f.Protected = f.Protected || f.Options.Protected
		if f.Type == "user" { // Before PocketBase 0.8, relations to users had their own type.
			f.Type, f.CollectionID = "relation", legacyUsers
		}
		if legacy {
			f.CascadeDelete = f.Options.CascadeDelete
			f.MaxSelect = f.Options.MaxSelect
			if f.Type == "relation" { // A relation without this option could hold any number of values.
				f.MaxSelect = cmp.Or(f.MaxSelect, new(math.MaxInt))
			}
		}
		c.fields[f.Name] = f
	}
	c.addImplicitFields()
	return c, nil
}

// addImplicitFields adds the system fields, which PocketBase did not list before version 0.23.
func (c *collection) addImplicitFields() {
	implicit := map[string]string{"id": "text", "created": "autodate", "updated": "autodate"}
	if c.isAuth() {
		implicit["username"] = "text"
		implicit["email"] = "email"
		implicit["emailVisibility"] = "bool"
		implicit["verified"] = "bool"
	}
	for name, typ := range implicit {
		if _, listed := c.fields[name]; !listed {
			c.fields[name] = field{Name: name, Type: typ}
		}
	}
}

// isSecret reports whether a column holds a credential or the state of a sign-in flow.
func (c *collection) isSecret(column string) bool {
	return c.isAuth() && slices.ContainsFunc([]string{"password", "passwordHash", "tokenKey", "lastResetSentAt", "lastVerificationSentAt", "lastLoginAlertSentAt"},
		func(secret string) bool { return strings.EqualFold(secret, column) })
}

// hides reports whether a column must be hidden from users. PocketBase never returns a column that
// is not a field.
func (c *collection) hides(column string) bool {
	if c.isUsers && (column == "email" || column == "username") {
		return false // These are needed to sign in. Profiles hide them from other users.
	}
	f, isField := c.fields[column]
	return !isField || f.Hidden || f.Type == "password" || (c.isAuth() && column == "email")
}
