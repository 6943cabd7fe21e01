package emailaddress

import (
	"encoding/json"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
)

// profileForm returns the properties that the release form asks for, and the schema of users that
// requires them. It returns nothing unless guests may sign up.
func profileForm(c *accounts.Call) (names []string, users jsontext.Value, err error) {
	if c.Req.App == nil {
		return nil, nil, nil
	}
	collection := accounts.UserRealm.Rules.Collection
	if open, err := guestsCanSignUp(c); err != nil || !open {
		return nil, nil, err
	}
	err = cluster.Read(c.Req.Context(), c.Cluster, c.AppNumber(), func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, c.AppNumber(), collection)
		users = jsontext.Value(settings.Schema)
		if required := users.Get("required"); err == nil && required != nil {
			err = json.Unmarshal(required, &names)
		}
		names = slices.DeleteFunc(names, func(name string) bool { return name == "email" || accounts.Declares(&settings.Model, name) })
		return err
	})
	return names, users, err
}

// submittedProfile returns the profile in a JSON body, or else the one in the fields of the form.
func submittedProfile(c *accounts.Call) ([]byte, error) {
	if kind, err := c.Req.Kind(); err != nil {
		return nil, err
	} else if kind == wire.JSONBody {
		body, err := c.Req.Object()
		if profile := body.Get("profile"); err != nil || profile != nil {
			return profile, err
		}
	}
	names, users, err := profileForm(c)
	if err != nil {
		return nil, err
	}
	args, fields := wire.Args{Req: c.Req}, directory.Fields{}
	for _, name := range names {
		text, typ := args.Get("profile."+name), string(users.Get("properties").Get(name).Get("type"))
		if typ != "" && typ != `"string"` && json.Valid([]byte(text)) {
			fields[name] = []byte(text)
		} else {
			fields.Set(name, text)
		}
	}
	return fields.JSON(), args.Err
}

// newProfile returns the properties of the user that a release creates, and the chosen username,
// if any; see [accounts.Call.ParseProfile].
func newProfile(c *accounts.Call) (fields directory.Fields, username string, err error) {
	text, err := submittedProfile(c)
	if err != nil {
		return nil, "", err
	}
	return c.ParseProfile(text)
}
