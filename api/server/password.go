package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
	"github.com/trellisdb/trellis/storage"
)

// PasswordFile is the name of the file in the data directory that holds the superuser's password,
// if the password was generated at startup.
const PasswordFile = "superuser-password"

// ensureSuperuser creates the superuser if necessary. A generated password is written to disk
// before it is set on the account, so a crash between the two steps cannot lose it. The password is
// never logged.
func (s *Server) ensureSuperuser(ctx context.Context) error {
	path := filepath.Join(s.cfg.Node.Storage.Dir, PasswordFile)
	offered := false
	inEffect, err := adminusers.EnsureSuperuser(ctx, s.Accounts, s.cfg.SuperuserPassword, func() (string, error) {
		offered = true
		return loadOrCreatePassword(path)
	})
	if err != nil {
		return err
	}
	// Remove the password file if the password in it is not the one in effect. That happens when
	// another node generated the superuser's password, or when the configuration sets it.
	generatedElsewhere := offered && !inEffect
	configured := s.cfg.SuperuserPassword != "" && inEffect
	if generatedElsewhere || configured {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove obsolete superuser password file: %w", err)
		}
		return nil
	}
	if _, err := os.Stat(path); err == nil {
		s.Password = path
	}
	return nil
}

// SetupCode returns a single-use sign-in code for the superuser that expires after an hour. It
// returns "" if an organization already exists.
func (s *Server) SetupCode(ctx context.Context) (string, error) { return s.Accounts.SetupCode(ctx) }

// SetupURL returns a single-use portal sign-in link for the superuser that expires after an hour.
// It returns "" if an organization already exists or the portal is disabled.
func (s *Server) SetupURL(ctx context.Context) (string, error) {
	if !s.cfg.API.Portal {
		return "", nil
	}
	code, err := s.SetupCode(ctx)
	if err != nil {
		return "", err
	}
	if code == "" {
		return "", nil
	}
	return s.publicURL() + PortalPath + "#setup?code=" + code, nil
}

// loadOrCreatePassword returns the password stored in the file at path. If the file is missing or
// empty, it generates a password and writes it to the file.
func loadOrCreatePassword(path string) (string, error) {
	if text, err := os.ReadFile(path); err == nil && len(text) > 0 {
		return strings.TrimSpace(string(text)), nil
	}
	generated, err := password.Random()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return "", fmt.Errorf("save superuser password: %w", err)
	}
	_, err = f.WriteString(generated + "\n")
	if err = errors.Join(err, f.Sync(), f.Close(), storage.SyncDir(filepath.Dir(path))); err != nil {
		return "", fmt.Errorf("save superuser password: %w", err)
	}
	return generated, nil
}
