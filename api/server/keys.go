package server

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/node/backup"
)

// signingKeyFile is the name of the file in the data directory from which a node without a
// configured key derives its signing keys. Backups omit it. No stored data depends on it.
const signingKeyFile = "signing-key"

// WarningHeader is the response header that reports a problem with a backup or a support bundle.
const WarningHeader = "X-Trellis-Warning"

const unprotectedBackupWarning = "no encryption key is configured, so backups reveal client secrets and second-factor keys; set --secret-key-file"

// configuredSecrets returns the keys that the operator has configured, newest first.
func (c *Config) configuredSecrets() [][]byte {
	// A key file may list short keys to decrypt old values. They have never signed anything, and an
	// attacker with a backup could guess them.
	secrets := slices.DeleteFunc(slices.Clone(c.Directory.Keys), func(key []byte) bool { return len(key) < seal.MinKey })
	if len(secrets) == 0 {
		return c.clusterSecrets()
	}
	return secrets
}

// hasSpareKey reports whether a second encryption key or cluster secret is configured, as it is
// during a rotation.
func (c *Config) hasSpareKey() bool {
	fileKeys := len(c.Directory.Keys) - len(c.clusterSecrets()) // The list ends with the cluster secrets.
	return fileKeys > 1 || len(c.Node.SecondarySecret) > 0
}

// clusterSecrets returns the cluster secret and then the secondary secret, if they are set.
func (c *Config) clusterSecrets() [][]byte {
	return slices.DeleteFunc([][]byte{c.Node.Secret, c.Node.SecondarySecret}, func(secret []byte) bool { return len(secret) == 0 })
}

// envelopeKey derives the key that authenticates forwarded requests from a cluster secret.
func envelopeKey(secret []byte) auth.Key {
	return auth.DeriveKey(sha256.Sum256(secret), "forwarded request")
}

// signingKeys returns the keys for values that grant access without a stored record. A node without
// a configured key cannot have peers, so it uses a key of its own.
func (s *Server) signingKeys() (auth.SigningKeys, error) {
	secrets := s.cfg.configuredSecrets()
	if len(secrets) == 0 {
		path := filepath.Join(s.cfg.Node.Storage.Dir, signingKeyFile)
		var err error
		if secrets, err = loadOrCreateKeys(path); err != nil {
			return nil, fmt.Errorf("load %s (deleting this file only invalidates emailed codes and file URLs): %w", path, err)
		}
	}
	return auth.NewSigningKeys(s.Node.Cluster().Key, secrets), nil
}

// loadOrCreateKeys reads a key file. If the file is missing, it creates one with a random key.
func loadOrCreateKeys(path string) ([][]byte, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		// The directory is missing if the databases are in memory.
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return nil, err
		}
		text = []byte(rand.Text() + rand.Text() + "\n")
		err = backup.WriteFile(path, func(w io.Writer) error {
			_, err := w.Write(text)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	return seal.Parse(string(text))
}

// warnIfBackupsRevealSecrets logs a warning if the server is exposed and encrypts its stored
// secrets with a key that backups contain. It reports whether it logged the warning.
func (s *Server) warnIfBackupsRevealSecrets() bool {
	if !s.cfg.Exposed || len(s.cfg.Directory.Keys) > 0 {
		return false
	}
	s.log.Warn(unprotectedBackupWarning)
	return true
}
