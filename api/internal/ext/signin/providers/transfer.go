package providers

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// providerSecrets lists the secret settings of an identity provider. They are included only in
// exports that also include password hashes.
var providerSecrets = []string{"client_secret", "app_secret", "private_key"}

// Settings checks, exports and imports the settings of applications, including their identity
// providers. [Install] returns the server's value. For an export, only Accounts must be set.
type Settings struct {
	Accounts *accounts.Accounts
	client   Client        // nil if applications cannot use their own providers
	protocol func() uint32 // returns the protocol version of the cluster
}

// Carried returns an application's settings for an export: its properties, rate limits and identity
// providers. Provider secrets are included only if secrets is true.
func (s Settings) Carried(ctx context.Context, app entity.ID, secrets bool) (a transfer.Application, err error) {
	found, err := s.Accounts.Directory.ApplicationByID(ctx, app)
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(found.Record.JSON, &a.Properties); err != nil {
		return a, fault.Wrap(err, fault.Corrupt, "decode record of application %s", app)
	}
	maps.DeleteFunc(a.Properties, func(name string, _ json.RawMessage) bool { return directory.IsServerProperty(name) })
	a.OpenChosen = found.OpenChosen
	if found.Rates != (wire.Rates{}) {
		rates := transfer.Rates(found.Rates)
		a.Rates = &rates
	}
	all, _, err := ProviderSettings(ctx, s.Accounts, app)
	if err != nil {
		return a, err
	}
	a.Providers = all
	for name, settings := range all {
		if secrets {
			break
		}
		public, err := directory.Members(settings, providerSecrets...)
		if err != nil {
			return a, err
		}
		a.Providers[name] = directory.Fields(public).JSON()
	}
	return a, nil
}

// Limits of imported application settings. They bound the memory for encoding the settings and
// reporting their errors, which precedes the checks of what can be stored.
const (
	maxImportedNames     = 256 << 10 // total length of the property names
	maxImportedProviders = 100
)

func checkImportSize(a *transfer.Application) error {
	size := 0
	for name := range a.Properties {
		size += len(name)
	}
	if size > maxImportedNames || len(a.Providers) > maxImportedProviders {
		return fault.New(fault.EntityTooLarge, "imported application must have at most %d bytes of property names and %d providers", maxImportedNames, maxImportedProviders)
	}
	return nil
}

// carryOpenChoice adds the choice of the access mode "open" to a patch for an application's record.
// An open export without a choice keeps the application's own.
func (s Settings) carryOpenChoice(ctx context.Context, app entity.ID, a *transfer.Application, patch directory.Fields) error {
	found, err := s.Accounts.Directory.ApplicationByID(ctx, app)
	if err != nil {
		return err
	}
	chosen := a.Access == transfer.AccessOpen && (a.OpenChosen || found.OpenChosen)
	if chosen != found.OpenChosen {
		patch.SetOpenChosen(chosen)
	}
	return nil
}

// Carry applies imported application settings. Settings that the import omits are removed if exact
// is true, and otherwise left unchanged. A provider keeps the secrets that the import omits. Carry
// applies all valid settings and returns an error that lists the invalid ones. It calls warn
// instead for a provider that it skips because a required secret is missing.
func (s Settings) Carry(ctx context.Context, app entity.ID, a *transfer.Application, exact bool, warn func(string)) error {
	if err := checkImportSize(a); err != nil {
		return err
	}
	var former transfer.Application // the settings to remove unless the import has them
	if exact {
		var err error
		if former, err = s.Carried(ctx, app, false); err != nil {
			return err
		}
	}
	propose := func(op command.Op) error {
		_, err := s.Accounts.Do(ctx, entity.Management, op)
		return err
	}
	patch := directory.Fields{}
	var errs []error
	names := slices.Sorted(maps.Keys(a.Properties))
	imported := make(map[string]bool, len(names))
	for _, name := range names {
		imported[casefold.String(name)] = true
	}
	for name := range former.Properties {
		if !imported[casefold.String(name)] {
			patch[name] = []byte("null")
		}
	}
	for _, name := range names {
		if directory.IsServerProperty(name) {
			continue
		}
		value, err := directory.CheckSetting(name, a.Properties[name])
		if err != nil {
			errs = append(errs, err)
			continue
		}
		patch[name] = document.AppendValue(nil, value, name)
	}
	done, err := s.Accounts.Directory.AdmitPatch(ctx, command.Applications().Collection, app, patch.JSON())
	switch {
	case fault.Is(err, fault.EntityTooLarge):
		errs = append(errs, err)
		clear(patch)
	case err != nil:
		return err
	default:
		defer done()
	}
	if err := s.carryOpenChoice(ctx, app, a, patch); err != nil {
		return err
	}
	if former.Rates != nil {
		for _, property := range []string{directory.RateOfAddress, directory.RateOfUser, directory.RateOfAll} {
			patch[property] = []byte("null")
		}
	}
	if a.Rates != nil {
		for property, rate := range map[string]int{directory.RateOfAddress: a.Rates.Address, directory.RateOfUser: a.Rates.User, directory.RateOfAll: a.Rates.All} {
			if rate < 0 || rate > wire.MaxRate {
				errs = append(errs, fault.New(fault.IllegalArgument, "rate limit must be between 0 and %d requests per second (got %d)", wire.MaxRate, rate))
				delete(patch, property)
			} else if rate > 0 {
				patch[property] = strconv.AppendInt(nil, int64(rate), 10)
			}
		}
	}
	if len(patch) > 0 {
		if err := propose(command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: app}, Patch: patch.JSON()}); err != nil {
			return err
		}
	}
	if len(a.Providers)+len(former.Providers) == 0 {
		return errors.Join(errs...)
	}
	err = ChangeProviders(ctx, s.Accounts, app, propose, func(all directory.Fields) error {
		maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool { return exact && a.Providers[name] == nil })
		for _, name := range slices.Sorted(maps.Keys(a.Providers)) {
			settings, err := s.importedProvider(ctx, name, a.Providers[name], all[name])
			switch {
			case errors.Is(err, errSecretOmitted):
				warn("identity provider " + name + " was not imported, because the export omits its secret; configure the provider again")
			case err != nil:
				errs = append(errs, err)
			default:
				all[name] = settings
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return errors.Join(errs...)
}

var errSecretOmitted = errors.New("export omits the secret of the identity provider")

// lacksSecret reports whether a provider's settings omit a secret that the provider requires.
func lacksSecret(name string, settings map[string]json.RawMessage) bool {
	if settings["client_ids"] == nil {
		return name == facebookName && settings["app_id"] != nil && settings["app_secret"] == nil
	}
	typ := stringList(settings["type"])
	return (slices.Contains(typ, providerGitHub) && settings["client_secret"] == nil) ||
		(slices.Contains(typ, providerApple) && settings["private_key"] == nil)
}

// importedProvider validates and returns the settings of an imported identity provider. If the
// import omits the secrets, the stored ones are kept.
func (s Settings) importedProvider(ctx context.Context, name string, settings, stored json.RawMessage) (json.RawMessage, error) {
	if folded, err := ProviderName(name); err != nil || folded != name {
		return nil, fault.New(fault.IllegalArgument, "invalid identity provider name %.100q", name)
	}
	if len(settings) > maxProviderBytes || jsontext.IsTooDeep(settings) {
		return nil, fault.New(fault.EntityTooLarge, "provider settings must be at most %d bytes long and %d levels deep", maxProviderBytes, jsontext.MaxDepth)
	}
	sent, err := directory.Members(settings)
	if err != nil {
		return nil, err
	}
	previous := map[string]json.RawMessage{}
	if stored != nil {
		if previous, err = directory.Members(stored); err != nil {
			return nil, err
		}
	}
	for _, secret := range providerSecrets {
		same := !slices.ContainsFunc([]string{"type", "issuer", "base_url", "app_id"}, func(key string) bool { return string(previous[key]) != string(sent[key]) })
		if sent[secret] == nil && previous[secret] != nil && same {
			sent[secret] = previous[secret]
		}
	}
	if lacksSecret(name, sent) {
		return nil, errSecretOmitted
	}
	text := directory.Fields(sent).JSON()
	p, err := ReadProvider(name, text)
	if err == nil {
		err = s.CheckProvider(ctx, p)
	}
	return text, err
}
