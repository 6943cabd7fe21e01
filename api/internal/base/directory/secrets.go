package directory

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Seal encrypts a secret with the newest encryption key. [Directory.Open] can decrypt the result
// only if it is given the same owner and credential kind.
func (d *Directory) Seal(owner entity.ID, kind byte, secret []byte) ([]byte, error) {
	var nonce [seal.NonceSize]byte
	if _, err := rand.Read(nonce[:]); err != nil {
		return nil, fmt.Errorf("directory: seal secret: %w", err)
	}
	return d.ring.Seal(secret, nonce, sealContext(owner, kind)), nil
}

// Open decrypts a value returned by [Directory.Seal]. It returns an error if none of this node's
// keys can decrypt the value.
func (d *Directory) Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error) {
	plain, _, err := d.ring.Open(sealed, sealContext(owner, kind))
	return plain, err
}

// Reseal re-encrypts a sealed value with the newest key. It returns false if the value is already
// encrypted with that key.
func (d *Directory) Reseal(owner entity.ID, kind byte, sealed []byte) ([]byte, bool, error) {
	plain, stale, err := d.ring.Open(sealed, sealContext(owner, kind))
	if err != nil {
		return nil, false, err
	}
	if !stale {
		return nil, false, nil
	}
	resealed, err := d.Seal(owner, kind, plain)
	return resealed, err == nil, err
}

// KeyID returns the ID of the key that [Directory.Seal] uses.
func (d *Directory) KeyID() string { return d.ring.KeyID() }

// sealContext returns the associated data that binds a sealed credential to its owner and kind.
func sealContext(owner entity.ID, kind byte) string {
	return "credential\x00" + string(owner[:]) + string(kind)
}

// NewClientSecret generates a sealed client secret for an organization or application.
func (d *Directory) NewClientSecret(o auth.Owner, id entity.ID) (command.Credential, error) {
	var entropy [auth.SecretEntropy]byte
	if _, err := rand.Read(entropy[:]); err != nil {
		return command.Credential{}, fmt.Errorf("directory: generate client secret: %w", err)
	}
	sealed, err := d.Seal(id, entity.CredentialSecret, []byte(auth.ClientSecret(o, entropy)))
	return command.Credential{Kind: entity.CredentialSecret, Value: sealed}, err
}

// ClientSecret returns the client secret of an organization or application, in both plaintext and
// encrypted form.
//
// It returns an AuthInvalid error if the secret with which the caller authenticated has since been
// replaced, so that a holder of the old secret cannot learn the new one. The generated argument is
// normally nil. If the current request has just replaced the secret, pass the new encrypted secret
// in that argument to skip the check.
func (d *Directory) ClientSecret(ctx context.Context, caller *auth.Principal, id entity.ID, generated []byte) (secret string, sealed []byte, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		plain, stored, err := d.clientSecret(v, id)
		if err != nil {
			return err
		}
		ownRotation := generated != nil && caller.Secret.Client == id && bytes.Equal(stored.Value, generated)
		if caller.Secret != (auth.SecretRef{}) && !ownRotation {
			if err := d.checkSecret(v, caller.Secret); err != nil {
				return err
			}
		}
		secret, sealed = plain, stored.Value
		return nil
	})
	return secret, sealed, err
}

// clientSecret returns the secret of an organization or application, and its stored credential.
func (d *Directory) clientSecret(v *storage.View, id entity.ID) (string, entity.Credential, error) {
	c, err := secretOf(v, entity.Management, id, entity.CredentialSecret)
	if err != nil {
		return "", c, err
	}
	plain, err := d.Open(id, entity.CredentialSecret, c.Value)
	return string(plain), c, err
}

// checkSecret returns an AuthInvalid error if the client secret that ref identifies has been
// replaced.
func (d *Directory) checkSecret(v *storage.View, ref auth.SecretRef) error {
	secret, _, err := d.clientSecret(v, ref.Client)
	if err != nil {
		return err
	}
	if auth.NewSecretRef(ref.Client, secret) != ref {
		return secretReplaced()
	}
	return nil
}

// secretReplaced returns the error for a token whose client secret was replaced. The error is the
// same as for any other revoked token.
func secretReplaced() error { return fault.New(fault.AuthInvalid, "Unable to authenticate") }

// BindToken binds the access token t to the client secret that ref identifies, so that the token
// becomes invalid when the secret is replaced. If ref is zero, the token is not bound to any
// secret.
func BindToken(t *entity.Token, ref auth.SecretRef) {
	t.Workflow, t.Address = ref.Client, ref.Fingerprint
}

// tokenSecret returns the secret reference that [BindToken] stored in t.
func tokenSecret(t *entity.Token) auth.SecretRef {
	return auth.SecretRef{Client: t.Workflow, Fingerprint: t.Address}
}
