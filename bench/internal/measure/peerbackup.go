package measure

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// openBackup returns physical backups of all data that each system has, which includes the tickets.
func (b *peerBench) openBackup(ctx context.Context) (map[string]peerWorkload, error) {
	_, err := b.loadHelpdesk(ctx)
	backup := func(system string, command func() *exec.Cmd) peerOperation {
		return func(*rand.Rand, *client.Conn) error {
			size, err := readArchive(command())
			b.note("backup of "+system, "%d MiB", size>>20)
			return err
		}
	}
	return map[string]peerWorkload{"backup": {operations: 1,
		trellis: backup(b.Binary, func() *exec.Cmd {
			cmd := exec.CommandContext(ctx, b.Binary, "backup", "--out", "-", "--url", "http://"+b.Apps[0].Addr)
			cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+b.Password)
			return cmd
		}),
		peers: b.directSQL(backup("PostgreSQL", func() *exec.Cmd {
			return exec.CommandContext(ctx, filepath.Join(b.postgresBin, "pg_basebackup"), "--host", b.postgres.Dir, "--port=5432", "--username=postgres",
				"--pgdata=-", "--format=tar", "--wal-method=fetch", "--checkpoint=fast")
		})),
	}}, err
}

// readArchive runs a command that must print a tar archive, and returns the size of its files.
func readArchive(cmd *exec.Cmd) (size int64, err error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return 0, err
	}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	archive := tar.NewReader(out)
	header, err := archive.Next()
	for ; err == nil; header, err = archive.Next() {
		size += header.Size
	}
	if errors.Is(err, io.EOF) && size > 0 {
		err = nil
	}
	_, drainErr := io.Copy(io.Discard, out)
	if err := cmp.Or(cmd.Wait(), err, drainErr); err != nil {
		return size, fmt.Errorf("read archive of %s: %w: %.500s", cmd.Path, err, stderr.String())
	}
	return size, nil
}
