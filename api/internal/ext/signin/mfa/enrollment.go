package mfa

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/boombuler/barcode/qr"
	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/ext/signin/passkeys"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
)

// setupLifetime is the time allowed for confirming a new authenticator.
const setupLifetime = 15 * time.Minute

// maxSetupFailures is the number of wrong codes after which a setup must be started again. Without
// it, a stolen session could confirm the owner's setup by guessing and obtain the recovery codes.
const maxSetupFailures = 10

// setupState is the value of the sign-in record that holds an unconfirmed TOTP secret.
type setupState struct {
	State    string `json:"state"`              // result of CredentialState when the setup started
	Failures int    `json:"failures,omitempty"` // number of wrong codes
}

// readSetup returns an account's unconfirmed TOTP secret, or "" if it has none that is still valid.
func readSetup(c *accounts.Call, a *directory.Account) (record records.Record[setupState], secret string, err error) {
	record, err = setupRecords.Get(c.SignInRecords(), a.App, a.ID.String())
	if err != nil {
		return record, "", err
	}
	if !record.Exists() || record.Value.State != accounts.CredentialState(a) || record.Value.Failures >= maxSetupFailures {
		return record, "", nil
	}
	plain, err := record.Open(c.Directory)
	return record, string(plain), err
}

// startSetup generates and stores an unconfirmed TOTP secret, which replaces any earlier one. An
// enabled factor stays in effect until the new one is confirmed.
func startSetup(c *accounts.Call, a *directory.Account) (*pages.Authenticator, error) {
	key, err := totp.Generate(totp.GenerateOpts{Issuer: "Trellis", AccountName: a.ID.String()})
	if err != nil {
		return nil, fmt.Errorf("accounts: generate TOTP secret: %w", err)
	}
	err = setupRecords.Update(c.SignInRecords(), a.App, a.ID.String(), func(r *records.Record[setupState]) error {
		r.Owner = a.ID
		r.OwnerSeq = a.Seq
		r.Value = setupState{State: accounts.CredentialState(a)}
		r.Expires = time.Now().Add(setupLifetime).UnixMilli()
		return r.Seal(c.Directory, []byte(key.Secret()))
	})
	if err != nil {
		return nil, err
	}
	return authenticatorSetup(c, a, key.Secret())
}

// confirmSetup enables the unconfirmed secret if code matches it, and revokes all of the account's
// tokens. It returns the updated account and the recovery codes.
func confirmSetup(c *accounts.Call, a *directory.Account, code string) (updated *directory.Account, codes []string, err error) {
	ctx := c.Req.Context()
	codes, hashes := accounts.NewRecoveryCodes(a.ID)
	err = records.Retry(func() error {
		setup, secret, err := readSetup(c, a)
		if err != nil {
			return err
		}
		if secret == "" {
			return accounts.BadRequest("two-factor setup was not started or has expired; start it again")
		}
		step, ok := accounts.MatchStep(secret, accounts.NormalizeCode(code), time.Now(), 0)
		if !ok {
			return failSetup(c, a, setup)
		}
		c.Evidence |= accounts.Reauthenticated
		factor, err := c.ReadFactor(a)
		if err != nil {
			return err
		}
		index, err := passkeys.ReadIndex(c, a.ID.String())
		if err != nil {
			return err
		}
		if !factor.Exists() {
			index.Value.BeforeFactor = index.Value.Active
		}
		passkeys, err := accounts.PutOwned(index, a, index.Value)
		if err != nil {
			return err
		}
		factor.Owner = a.ID
		if err := factor.Seal(c.Directory, []byte(secret)); err != nil {
			return err
		}
		change, err := accounts.PutOwned(factor, a, accounts.FactorState{LastStep: step, Recovery: hashes})
		if err == nil {
			err = c.ChangeCredential(a, account.Add, account.Factor, pages.AuthenticatorAdded.String(), records.Change(change, passkeys, setup.Remove()))
		}
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	updated, err = c.Directory.Account(ctx, a.App, a.ID.String())
	if err != nil {
		return updated, codes, err
	}
	if updated.Seq != a.Seq || !bytes.Equal(updated.Password.Value, a.Password.Value) {
		return updated, codes, accounts.BadPending()
	}
	return updated, codes, nil
}

// failSetup counts a wrong code for an unconfirmed secret, and returns the error to report.
func failSetup(c *accounts.Call, a *directory.Account, setup records.Record[setupState]) error {
	setup.Value.Failures++
	change, err := accounts.PutOwned(setup, a, setup.Value)
	if err != nil {
		return err
	}
	if _, err := c.Accounts.Do(c.Req.Context(), a.App, records.Change(change)); err != nil {
		return err
	}
	return accounts.InvalidCode()
}

// authenticatorSetup returns the otpauth URI of a secret and its QR code.
func authenticatorSetup(c *accounts.Call, a *directory.Account, secret string) (*pages.Authenticator, error) {
	issuer := "Trellis"
	if c.Req.App != nil {
		issuer = accounts.FirstNonBlank(c.Req.App.Branding.Name, c.Req.App.Name)
	}
	// A colon separates the issuer from the account. The length limit keeps the QR code small.
	label := func(s string) string {
		return strings.ReplaceAll(url.QueryEscape(fault.Ellipsize(strings.ReplaceAll(s, ":", " "), 64)), "+", "%20")
	}
	name := a.Username
	if strings.HasSuffix(name, a.ID.String()) { // The user would not recognize a generated username.
		name = accounts.FirstNonBlank(a.Email, name)
	}
	uri := fmt.Sprintf("otpauth://totp/%s:%s?secret=%s&issuer=%[1]s", label(issuer), label(name), secret)
	code, err := qr.Encode(uri, qr.M, qr.Auto)
	if err != nil {
		return nil, fmt.Errorf("accounts: encode QR code: %w", err)
	}
	const margin = 4 // width of the quiet zone, in modules
	var path []byte
	size := code.Bounds().Dx()
	for y := range size {
		for x := range size {
			if red, _, _, _ := code.At(x, y).RGBA(); red == 0 {
				path = fmt.Appendf(path, "M%d %dh1v1h-1z", x+margin, y+margin)
			}
		}
	}
	return &pages.Authenticator{Secret: secret, URI: uri, Size: size + 2*margin, Path: string(path)}, nil
}

// qrImage returns the QR code of an authenticator as a data URL of an SVG image.
func qrImage(a *pages.Authenticator) string {
	svg := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %[1]d" shape-rendering="crispEdges"><rect width="%[1]d" height="%[1]d" fill="#fff"/><path d="%s"/></svg>`, a.Size, a.Path)
	return "data:image/svg+xml;base64," + base64.StdEncoding.EncodeToString(svg)
}
