package storage_test

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
)

// TestDataDirectoryPermissions verifies that Open restricts a data directory that other users can
// access. If the directory contains unrelated files, Open must fail and leave it unchanged.
func TestDataDirectoryPermissions(t *testing.T) {
	open := func(dir string) (string, error) {
		var log bytes.Buffer
		cfg := storage.DefaultConfig(dir)
		cfg.CacheBytes, cfg.StateMemtableBytes, cfg.LogMemtableBytes = 1<<20, 1<<20, 1<<20
		cfg.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		s, err := storage.Open(cfg)
		if err == nil {
			err = s.Close()
		}
		messages := slices.DeleteFunc(strings.SplitAfter(log.String(), "\n"), func(line string) bool { return strings.Contains(line, "disk space is low") })
		return strings.Join(messages, ""), err
	}
	mode := func(dir string) os.FileMode {
		info, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		return info.Mode().Perm()
	}
	for _, tc := range []struct {
		name     string
		mode     os.FileMode // initial mode; 0 means that the directory does not exist
		contains string
		wantMode os.FileMode
		messages string
		wantErr  bool
	}{
		{name: "none", wantMode: 0o700},
		{name: "closed", mode: 0o700, wantMode: 0o700},
		{name: "group-readable", mode: 0o750, wantMode: 0o750},
		{name: "group-writable", mode: 0o770, wantMode: 0o700, messages: "restricted its permissions"},
		{name: "for all", mode: 0o755, wantMode: 0o700, messages: "restricted its permissions"},
		{name: "a new volume", mode: 0o755, contains: "lost+found", wantMode: 0o700, messages: "restricted its permissions"},
		{name: "of others", mode: 0o755, contains: "somebody's", wantMode: 0o755, messages: "chmod 700", wantErr: true},
		{name: "of others, closed", mode: 0o700, contains: "somebody's", wantMode: 0o700},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if tc.mode != 0 {
				if err := os.MkdirAll(filepath.Join(dir, tc.contains), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.Chmod(dir, tc.mode); err != nil {
					t.Fatal(err)
				}
			}
			log, err := open(dir)
			if err != nil {
				log += err.Error()
			}
			if tc.wantErr != (err != nil) || mode(dir) != tc.wantMode || !strings.Contains(log, tc.messages) || tc.messages == "" && log != "" {
				t.Errorf("mode %04o, want %04o; %v; %s", mode(dir), tc.wantMode, err, log)
			}
			if tc.wantErr {
				if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
					t.Errorf("rejected directory was modified: %v, %v", entries, err)
				}
				return
			}
			// Make the directory accessible to all users. Reopening the store must restrict the
			// permissions again.
			if err := os.Chmod(dir, 0o777); err != nil {
				t.Fatal(err)
			}
			if log, err := open(dir); err != nil || mode(dir) != 0o700 || !strings.Contains(log, "restricted its permissions") {
				t.Errorf("again: mode %04o, %v, %s", mode(dir), err, log)
			}
		})
	}
}
