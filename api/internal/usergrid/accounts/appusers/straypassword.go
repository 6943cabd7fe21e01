package appusers

import (
	"regexp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// passwordField matches the names that forms give to a password or its repetition, and the common
// misspellings.
var passwordField = regexp.MustCompile(`(?i)^((confirm|repeat|retype|new|old|current)[_-]?)?` +
	`(pass?_?w(or|ro|o|r)?d|pwd)` +
	`([_-]?(confirm|confirmation|repeat|again|1|2))?$`)

// rejectStrayPassword returns an IllegalArgument error if a user of an owner application would
// store a password as an ordinary property.
func rejectStrayPassword(c *entities.Call, doc *document.Document) error {
	at := slices.IndexFunc(doc.Properties, func(p document.Property) bool {
		return !p.Empty && jsontext.First(p.Value) == '"' && passwordField.MatchString(p.Key)
	})
	if at < 0 {
		return nil
	}
	isOwner, err := c.IsOwnerApplication()
	if err != nil {
		return err
	}
	if !isOwner {
		return nil
	}
	name := doc.Properties[at].Key
	const message = `property %q would be stored as plain text; send a new user's password only as "password", ` +
		`and change it with PUT /{org}/{app}/users/{user}/password`
	return fault.New(fault.IllegalArgument, message, name).WithProperty(name)
}
