package functions

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

var secretName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,63}$`)

// listSecrets returns the names of an application's secrets, in order.
func (s *Service) listSecrets(c *route.Call) (*wire.Response, error) {
	names := []string{}
	err := c.Read(c.App.Number, func(v *storage.View) error {
		return tables.Each(v, tables.Secrets.In(c.App.Number), func(name string, _ []byte) { names = append(names, name) })
	})
	return wire.Management("get function secrets").Field("data", names), err
}

func checkSecretName(name string) error {
	if !secretName.MatchString(name) {
		return invalid("secret name %.80q must be 1 to 64 letters, digits or underscores, and must not start with a digit", name)
	}
	return nil
}

// setSecret stores the secret in the request body.
func (s *Service) setSecret(c *route.Call) (*wire.Response, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	name := c.Segment("name")
	if err := checkSecretName(name); err != nil {
		return nil, err
	}
	var in secretRequest
	// The decoder's error could quote the value.
	if decode(body, &in) != nil || in.Value == "" || len(in.Value) > entity.MaxSecret {
		return nil, invalid(`body must have only the property "value", a string of 1 to %d bytes`, entity.MaxSecret)
	}
	owner, kind := entity.SecretIdentity(c.App.Number, name)
	sealed, err := s.parts.Directory.Seal(owner, kind, []byte(in.Value))
	if err == nil {
		err = c.Apply(command.SetSecret{Name: name, Sealed: sealed})
	}
	return wire.Management("set function secret"), err
}

// deleteSecret deletes a secret.
func (s *Service) deleteSecret(c *route.Call) (*wire.Response, error) {
	name := c.Segment("name")
	err := checkSecretName(name)
	if err == nil {
		err = c.Apply(command.SetSecret{Name: name})
	}
	return wire.Management("delete function secret"), err
}

// openSecrets returns an application's secrets by name.
func (s *Service) openSecrets(v *storage.View, app *wire.Application) (map[string]string, error) {
	secrets := make(map[string]string)
	err := tables.Scan(v, tables.Secrets.In(app.Number), "", func(name string, sealed []byte) (bool, error) {
		owner, kind := entity.SecretIdentity(app.Number, name)
		plain, err := s.parts.Directory.Open(owner, kind, sealed)
		if err != nil {
			return false, fault.Wrap(err, fault.Uncaught, "failed to decrypt a function secret")
		}
		secrets[name] = string(plain)
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	return secrets, nil
}

// withheldText replaces log output that cannot be masked.
const withheldText = "(withheld, because the secrets to mask could not be read)"

// localSecrets returns an application's secrets from the local replica, which may be stale. It has
// its own timeout, because the output of a canceled call must also be masked.
func (s *Service) localSecrets(app *wire.Application) (secrets map[string]string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	v, _, err := s.parts.Cluster.StaleView(ctx, app.Number)
	if err != nil {
		return nil, err
	}
	err = cluster.WithView(v, func(v *storage.View) (err error) {
		secrets, err = s.openSecrets(v, app)
		return err
	})
	return secrets, err
}

const maxMaskingWait = 10 * time.Second

// maskRecord hides secrets in a log record that contains output. It applies to all kinds of
// functions, because an action can pass a secret to a mutation. If secrets is nil, it reads those
// of the application. It pauses the budget of the caller, which may be nil.
func (s *Service) maskRecord(app *wire.Application, rec *logRecord, secrets map[string]string, caller *fairshare.ResourceBudget) {
	fields := []*string{&rec.Error, &rec.Stack}
	for i := range rec.Console {
		fields = append(fields, &rec.Console[i].Text)
	}
	fields = slices.DeleteFunc(fields, func(field *string) bool { return *field == "" })
	if len(fields) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), maxMaskingWait)
	defer cancel()
	// Masking can need 10 MB, so it takes a CPU slot. It is a separate client, because the error of an
	// overloaded caller must not wait behind that caller's other runs.
	masking := s.parts.Resources.NewBudget(fairshare.ID(app.ID).For(app.Organization))
	// A caller that does not get its own slot back acquires one when it next yields.
	_ = cmp.Or(caller, masking).Pause(ctx, func() {
		if masking.Compute(ctx, fairshare.FreeCompute+1, func() error { return s.maskFields(app, fields, secrets) }) != nil {
			for _, field := range fields {
				*field = withheldText
			}
		}
	})
}

func (s *Service) maskFields(app *wire.Application, fields []*string, secrets map[string]string) (err error) {
	if secrets == nil {
		secrets, err = s.localSecrets(app)
	}
	longest := slices.MaxFunc(fields, func(a, b *string) int { return len(*a) - len(*b) })
	forms := secretForms(secrets, len(*longest))
	for _, field := range fields {
		*field = maskSecrets(*field, forms)
	}
	return err
}

// secretForms returns each secret as it is, as it is escaped in JSON, and as console.log escapes it
// inside an object. It omits the part of a secret that cannot fit in a text of the given length.
func secretForms(secrets map[string]string, length int) (forms []string) {
	for _, value := range secrets {
		value = value[:min(len(value), length+utf8.UTFMax)]
		quoted := jsontext.AppendString(nil, value)
		escaped := string(quoted[1 : len(quoted)-1])
		logged := strings.ReplaceAll(strings.ReplaceAll(escaped, `\"`, `"`), `'`, `\'`)
		forms = append(forms, slices.Compact([]string{value, escaped, logged})...)
	}
	return forms
}

// maskSecrets replaces each secret in text with asterisks, including a truncated secret at the end
// of the string. Secrets may overlap. No CPU limit applies here, so the time per secret must be
// linear in len(text) and independent of the length of the secret.
func maskSecrets(text string, secrets []string) string {
	const minPrefix = 4
	if len(secrets) == 0 {
		return text
	}
	hidden := make([]bool, len(text))
	hide := func(from, to int) {
		for i := from; i < to; i++ {
			hidden[i] = true
		}
	}
	cut := strings.TrimRight(text, ".…")
	for _, secret := range secrets {
		for at := 0; secret != ""; {
			i := strings.Index(text[at:], secret)
			if i < 0 {
				break
			}
			at += i + len(secret)
			hide(at-len(secret), at)
		}
		if n := overlap(cut, secret); n >= minPrefix {
			hide(len(cut)-n, len(cut))
		}
	}
	var b strings.Builder
	for i := range len(text) {
		if !hidden[i] {
			b.WriteByte(text[i])
		} else if i == 0 || !hidden[i-1] {
			b.WriteString("***")
		}
	}
	return b.String()
}

// overlap returns the length of the longest prefix of secret that is also a suffix of its first
// argument. It compares rolling hashes, so a collision can make the result too large, but never too
// small.
func overlap(text, secret string) (longest int) {
	const base = 1099511628211
	prefix := uint64(0)
	suffix := uint64(0)
	power := uint64(1)
	for n := 1; n <= min(len(text), len(secret)); n++ {
		prefix = prefix*base + uint64(secret[n-1])
		suffix += power * uint64(text[len(text)-n])
		power *= base
		if prefix == suffix {
			longest = n
		}
	}
	return longest
}
