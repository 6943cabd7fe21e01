package directory

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// SignInProperty is the application property that holds the [SignInSettings].
const SignInProperty = "sign_in_settings"

// SignInSettings holds an application's settings for sign-in methods. The zero value is the
// default. The same JSON appears under auth.signIn in the declarative configuration.
type SignInSettings struct {
	RequireMFA bool `json:"requireMfa,omitempty" doc:"whether every user must have a second factor"`
	EmailCode  bool `json:"emailCode,omitempty" doc:"whether users can sign in with an emailed code"`
	PINs       bool `json:"pins,omitempty" doc:"whether users of an owner application can get a PIN"`

	Passkeys *PasskeySettings `json:"passkeys,omitempty" doc:"absent if passkeys are disabled"`

	// TrustedEmailIssuers lists further issuers whose verified addresses can join existing accounts.
	TrustedEmailIssuers []string `json:"trustedEmailIssuers,omitempty"`

	Anonymous           bool   `json:"anonymous,omitempty" doc:"whether clients can create anonymous users"`
	AnonymousExpiryDays uint16 `json:"anonymousExpiryDays,omitempty" doc:"days without use until deletion; 0 means the default"`
	MaxAnonymousUsers   uint32 `json:"maxAnonymousUsers,omitempty" doc:"0 means the default"`
}

// SignInKeys returns the JSON names of the fields of [SignInSettings].
func SignInKeys() []string {
	return []string{"requireMfa", "emailCode", "pins", "passkeys", "trustedEmailIssuers", "anonymous", "anonymousExpiryDays", "maxAnonymousUsers"}
}

// signInGuards detects concurrent merges of sign-in settings, by the application's UUID.
var signInGuards = records.Declare[struct{}]("sign-in-settings/", records.Unlimited)

// MergeSignInSettings returns an application's settings with the keys in patch replaced. The patch
// must be an object that [ParseSignInSettings] accepts, in which null removes a key. It returns an
// IllegalArgument error if the result is invalid.
//
// The caller must propose guard as a follow-up of the command that stores the result. The command
// is then rejected with Conflict if another merge was stored first. The guard swaps an expiring
// sign-in record, because the management application does not support [command.When].
func (d *Directory) MergeSignInSettings(ctx context.Context, app entity.ID, patch []byte) (merged []byte, guard command.Op, err error) {
	var change command.RecordChange
	err = records.Latest(ctx, d.cluster).Read(entity.Management, func(v *storage.View) error {
		r, err := signInGuards.Read(v, entity.Management, app.String())
		if err != nil {
			return err
		}
		r.Expires = time.Now().Add(24 * time.Hour).UnixMilli()
		if change, err = r.Put(); err != nil {
			return err
		}
		e, ok, err := find(v, entity.Management, applicationsName, app)
		if err != nil {
			return err
		}
		if !ok {
			return fault.New(fault.OrganizationApplicationNotFound, "application %s no longer exists", app)
		}
		merged, err = mergeSignInSettings(&e, patch)
		return err
	})
	return merged, records.Change(change), err
}

func mergeSignInSettings(application *entity.Entity, patch []byte) ([]byte, error) {
	v, err := parseRecord(application)
	if err != nil {
		return nil, err
	}
	stored, err := json.Marshal(signInSettingsOf(v))
	if err != nil {
		return nil, err
	}
	settings := map[string]json.RawMessage{}
	for _, object := range [][]byte{stored, patch} {
		for m := range jsontext.Members(object) {
			settings[m.Name()] = m.Value
			if jsontext.IsEmpty(m.Value) {
				delete(settings, m.Name())
			}
		}
	}
	merged, err := json.Marshal(settings)
	if err == nil {
		_, err = ParseSignInSettings(merged)
	}
	return merged, err
}

// maxSignInBytes is the maximum size of the value of [SignInProperty].
const maxSignInBytes = 128 << 10

// ParseSignInSettings parses the value of [SignInProperty]. It returns an IllegalArgument error for
// an unknown field or an invalid value.
func ParseSignInSettings(value []byte) (s SignInSettings, err error) {
	if len(value) > maxSignInBytes {
		return s, fault.New(fault.IllegalArgument, "%s must be at most %d bytes long", SignInProperty, maxSignInBytes)
	}
	for m := range jsontext.Members(value) {
		if err := fault.CheckKnown("key of "+SignInProperty, m.Name(), SignInKeys()...); err != nil {
			return SignInSettings{}, err
		}
	}
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&s); err != nil {
		return SignInSettings{}, fault.New(fault.IllegalArgument, `%s must be an object such as {"requireMfa": true}: %.200s`, SignInProperty, err.Error())
	}
	if s.Anonymous && s.RequireMFA {
		return SignInSettings{}, fault.New(fault.IllegalArgument, "anonymous and requireMfa must not both be set, because anonymous users cannot have a second factor")
	}
	if len(s.TrustedEmailIssuers) > 20 || slices.ContainsFunc(s.TrustedEmailIssuers, func(u string) bool { return !strings.HasPrefix(u, "https://") || len(u) > 1024 }) {
		return SignInSettings{}, fault.New(fault.IllegalArgument, "trustedEmailIssuers must contain at most 20 https URLs of at most 1024 bytes")
	}
	return s, s.Passkeys.validate()
}

// signInSettingsOf returns the settings in an application's record. It ignores unknown fields and
// invalid values, which an earlier release may have stored as a custom property.
func signInSettingsOf(v *record) (s SignInSettings) {
	if value := lookup(v, SignInProperty); value != nil && json.Unmarshal(value, &s) != nil {
		return SignInSettings{}
	}
	if s.Passkeys.validate() != nil {
		s.Passkeys = nil
	}
	return s
}

// MFAPolicies holds a record, by UUID, for each organization that requires its administrators to
// have a second factor.
var MFAPolicies = records.Declare[records.Empty]("mfa-policy/", records.Unlimited)

// EnrollmentRequired returns the error for a user who lacks a second factor that the application
// requires.
func EnrollmentRequired() error {
	return fault.New(fault.MFAEnrollmentRequired, "application requires two-factor authentication; the user must sign in and set it up")
}

// checkEnrolled rejects a user who lacks a second factor that the application requires.
func checkEnrolled(v *storage.View, app *Application, p *auth.Principal) error {
	if !app.SignIn.RequireMFA || p.Kind != auth.AppUser {
		return nil
	}
	enrolled, err := storage.HasSecondFactor(v, app.Number, p.ID)
	if err != nil {
		return err
	}
	if !enrolled {
		return EnrollmentRequired()
	}
	return nil
}

// checkNoSecondFactor rejects Basic authentication for an account that has a second factor.
func checkNoSecondFactor(v *storage.View, a *Account) error {
	enrolled, err := storage.HasSecondFactor(v, a.App, a.ID)
	if err != nil {
		return err
	}
	if enrolled {
		return fault.New(fault.MFARequired, "account has a second factor, so Basic authentication is not allowed; use an access token (for the trellis command, set TRELLIS_MFA_CODE)")
	}
	return nil
}

// restrictOrganizations moves the organizations that require a second factor from p.Organizations
// to p.Restricted, if the administrator has none. The superuser is exempt.
func restrictOrganizations(v *storage.View, p *auth.Principal) error {
	enrolled, err := storage.HasSecondFactor(v, entity.Management, p.ID)
	if err != nil {
		return err
	}
	if enrolled || p.Kind == auth.Superuser {
		return nil
	}
	for _, id := range p.Organizations {
		policy, err := MFAPolicies.Read(v, entity.Management, id.String())
		if err != nil {
			return err
		}
		if policy.Exists() {
			p.Restricted = append(p.Restricted, id)
		}
	}
	p.Organizations = slices.DeleteFunc(p.Organizations, func(id entity.ID) bool { return slices.Contains(p.Restricted, id) })
	return nil
}

// RequiresMFA reports whether an organization of an administrator requires a second factor. It
// ignores deleted organizations, because their members cannot leave them.
func (d *Directory) RequiresMFA(ctx context.Context, admin entity.ID) (required bool, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := organizationIDs(v, admin)
		if err != nil {
			return err
		}
		for i := 0; i < len(ids) && !required; i++ {
			policy, err := MFAPolicies.Read(v, entity.Management, ids[i].String())
			if err != nil {
				return err
			}
			if !policy.Exists() {
				continue
			}
			live, err := namedOrganizations(v, ids[i:i+1], false)
			if err != nil {
				return err
			}
			required = len(live) > 0
		}
		return nil
	})
	return required, err
}
