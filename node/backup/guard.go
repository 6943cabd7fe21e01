package backup

import (
	"context"
	"io"

	"github.com/trellisdb/trellis/internal/fault"
)

// SpaceGuard prevents a store on the file system of the data directory from using the free space
// that the node needs.
type SpaceGuard struct {
	Store   Store
	DataDir string
	Low     func() bool // reports whether the data directory's file system is low on space
}

// Shared reports whether the store is on the file system of the data directory. It returns false if
// ctx is canceled before the store's mount responds.
func (g SpaceGuard) Shared(ctx context.Context) bool {
	dir, ok := g.Store.(Dir)
	if !ok {
		return false
	}
	var same bool
	err := runIO(ctx, func() error {
		same = sameFileSystem(string(dir), g.DataDir)
		return nil
	})
	return err == nil && same
}

// Check returns a DiskFull error if nothing may be written to the store.
func (g SpaceGuard) Check(ctx context.Context) error {
	if g.Low() && g.Shared(ctx) {
		return errLowSpace()
	}
	return nil
}

// Reader returns a reader for data that is copied to the store. It reads from r, and fails as soon
// as [SpaceGuard.Check] would.
func (g SpaceGuard) Reader(ctx context.Context, r io.ReadCloser) io.ReadCloser {
	if !g.Shared(ctx) {
		return r
	}
	return guardedReader{r, g.Low}
}

type guardedReader struct {
	io.ReadCloser
	low func() bool
}

// Read implements [io.Reader].
func (r guardedReader) Read(b []byte) (int, error) {
	if r.low() {
		return 0, errLowSpace()
	}
	return r.ReadCloser.Read(b)
}

func errLowSpace() error {
	return fault.New(fault.DiskFull, "backup-to is on the file system of the data directory, where free space is below twice min-free-mb")
}
