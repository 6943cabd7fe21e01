package emailaddress

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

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
	form, err := c.ProfileForm()
	if err != nil {
		return nil, err
	}
	fields, err := c.ReadProfileForm(form)
	return fields.JSON(), err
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
