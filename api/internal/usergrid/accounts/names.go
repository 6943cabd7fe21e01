package accounts

import (
	"cmp"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// This file gives the usernames and addresses in requests the spelling that accounts have or will
// have; see package identity.

// Name returns a parameter that holds a username or an address, in that spelling.
func (c *Call) Name(args *wire.Args, parameter string) string {
	name := args.Get(parameter)
	args.Err = cmp.Or(args.Err, c.Directory.Respell(c.Req.Context(), c.AppNumber(), &name))
	return name
}

// RespellName respells a name of a user of the request's application.
func (s *Accounts) RespellName(req *wire.Request, name *string) error {
	return s.Directory.Respell(req.Context(), req.App.Number, name)
}

// RespellNames applies [Accounts.RespellName] to the document of a user.
func (s *Accounts) RespellNames(req *wire.Request, doc *document.Document) error {
	for _, property := range []string{"username", "email"} {
		sent, _ := doc.Text(property)
		name := sent
		if err := s.RespellName(req, &name); err != nil {
			return err
		}
		if name == "" && sent != "" {
			return fault.New(fault.IllegalArgument, "%s must contain a visible character", property).WithProperty(property)
		}
		if name != sent {
			doc.ReplaceString(property, name)
		}
	}
	return nil
}
