package accounts

import (
	"context"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ownerPasswordLength is the default minimum length of a password in an owner application.
const ownerPasswordLength = 8

// CheckNewPassword returns a PasswordPolicy error unless an account of app may get the password.
func (s *Accounts) CheckNewPassword(ctx context.Context, app entity.AppID, text string) error {
	if app == entity.Management {
		return password.Policy(s.Config.AdminPolicy).Check(text)
	}
	policy := s.Config.Policy
	if !s.Config.ExplicitMinLength && utf8.RuneCountInString(text) < ownerPasswordLength {
		isOwner, err := s.isOwnerApplication(ctx, app)
		if err != nil {
			return err
		}
		if isOwner {
			policy.MinLength = max(policy.MinLength, ownerPasswordLength)
		}
	}
	return policy.Check(text)
}

// CheckPinsEnabled returns a ForbiddenOperation error unless the users of the request's application
// may get a PIN. It does not apply to stored PINs.
func (s *Accounts) CheckPinsEnabled(req *wire.Request) error {
	if s.Config.PinSignIn && s.Config.ExplicitPinSignIn {
		return nil
	}
	app, err := s.Directory.ApplicationByID(req.Context(), req.App.ID)
	if err != nil || app.SignIn.PINs {
		return err
	}
	isOwner, err := s.isOwnerApplication(req.Context(), req.App.Number)
	if err != nil || !isOwner {
		return err
	}
	const message = `PINs are not enabled in this application; an administrator must set "pins": true in its %s`
	return fault.New(fault.ForbiddenOperation, message, directory.SignInProperty).WithProperty("pin")
}

// isOwnerApplication reports whether the access mode of an application is "owner".
func (s *Accounts) isOwnerApplication(ctx context.Context, app entity.AppID) (isOwner bool, err error) {
	err = cluster.Read(Latest(ctx), s.Cluster, app, func(v *storage.View) error {
		defaults, _, err := tables.CollectionDefaults.In(app).Get(v)
		isOwner = !defaults.IsZero()
		return err
	})
	return isOwner, err
}
