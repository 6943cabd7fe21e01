package backup_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage/entity"
)

const bucket = "the-backups"

// stores returns one instance of each Store implementation.
func stores(t *testing.T) map[string]backup.Store {
	client, err := objects.Open(objectstest.Start(t, bucket).Config(bucket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return map[string]backup.Store{"directory": backup.Dir(filepath.Join(t.TempDir(), "a", "b")), "bucket": backup.Bucket{Client: client, Prefix: "nightly/"}}
}

func put(t *testing.T, s backup.Store, name string, content []byte) {
	t.Helper()
	if err := s.Write(t.Context(), name, 0, func(w io.Writer) error { _, err := w.Write(content); return err }); err != nil {
		t.Fatal(err)
	}
}

func names(t *testing.T, s backup.Store) []string {
	t.Helper()
	list, err := s.List(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(list)
	return list
}

// TestWriteIsAtomic verifies that a failed write does not leave a backup in the store.
func TestWriteIsAtomic(t *testing.T) {
	for kind, s := range stores(t) {
		put(t, s, "trellis-long.tar", bytes.Repeat([]byte("0123456789"), 2_000_000)) // large enough for a multipart upload
		broken := errors.New("a checksum is wrong")
		err := s.Write(t.Context(), "trellis-broken.tar", 0, func(w io.Writer) error {
			_, err := w.Write(make([]byte, 9<<20))
			return errors.Join(err, broken)
		})
		if !errors.Is(err, broken) {
			t.Errorf("%s: %v", kind, err)
		}
		if got := names(t, s); !slices.Equal(got, []string{"trellis-long.tar"}) {
			t.Errorf("%s holds %q", kind, got)
		}
		if b, ok := s.(backup.Bucket); ok {
			if o, err := b.Client.Stat(t.Context(), "nightly/trellis-long.tar"); err != nil || o.Size != 20_000_000 {
				t.Errorf("%+v %v", o, err)
			}
		}
		if err := s.Remove(t.Context(), "trellis-long.tar"); err != nil || len(names(t, s)) != 0 {
			t.Errorf("%s holds %q after the removal, %v", kind, names(t, s), err)
		}
	}
}

// TestFailedBackupDoesNotPrune verifies that old backups are retained if a new backup fails to
// start or is corrupt.
func TestFailedBackupDoesNotPrune(t *testing.T) {
	cluster := entity.NewID()
	old := []string{"trellis-" + cluster.String() + "-20260101T000000Z.tar", "trellis-" + cluster.String() + "-20260102T000000Z.tar"}
	for kind, s := range stores(t) {
		for _, name := range old {
			put(t, s, name, []byte("old"))
		}
		schedule := backup.Schedule{Store: s, Keep: 1}
		for _, open := range []func(context.Context) (io.ReadCloser, error){
			func(context.Context) (io.ReadCloser, error) { return nil, os.ErrPermission },
			func(context.Context) (io.ReadCloser, error) {
				return io.NopCloser(bytes.NewReader([]byte("no backup"))), nil
			},
		} {
			if b, err := schedule.Run(t.Context(), cluster, open); err == nil {
				t.Errorf("%s: created backup %+v from an invalid source", kind, b)
			}
		}
		if got := names(t, s); !slices.Equal(got, old) {
			t.Errorf("%s holds %q", kind, got)
		}
	}
}

func TestNewBackupIsNeverPruned(t *testing.T) {
	dir, cluster := backup.Dir(t.TempDir()), entity.NewID()
	future := "trellis-" + cluster.String() + "-29990101T000000Z.tar"
	put(t, dir, future, nil)
	runBackup(t, dir, cluster, 1)
	if got, err := backup.List(t.Context(), dir); err != nil || len(got) != 1 || got[0].Name == future {
		t.Errorf("got backups %v and error %v, want only the new backup", got, err)
	}
}
