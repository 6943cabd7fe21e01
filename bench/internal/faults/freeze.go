package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// firstReleaseProtocol is the protocol of release 0.1.0. Older builds get a smaller fixture.
const firstReleaseProtocol = 9

// freezer implements the freeze command. Its output is an archive with these entries:
//
//	node.json      describes the following five
//	killed/        data directory of a single node that was killed under load
//	stopped/       the same directory after a restart and a clean stop
//	backup.tar     backup of that node
//	store/         its log archive, if the version has one
//	export.ndjson  export of its main application
//	cluster.json   describes the following three
//	node0/ …       data directories of a cluster whose nodes were killed one by one under load
type freezer struct {
	*harness.TestCluster
	protocol uint32
	out      string
}

func (z *freezer) Flags(f *pflag.FlagSet) {
	f.Uint32Var(&z.protocol, "protocol", 0, "protocol version of --server")
	f.StringVar(&z.out, "out", "", "file to write, whose name should end in .tar.zst")
}

func (z *freezer) Prepare(context.Context) error {
	if z.Binary == "" || z.protocol == 0 || z.out == "" {
		return errors.New("missing --server, --protocol or --out")
	}
	z.Password = "frozen-password"
	z.Args = append(z.Args, "--partitions=2")
	if server.HasFlag(z.Binary, "--backup-to") {
		z.Args = append(z.Args, "--backup-to="+storeDir(z.TestCluster))
	}
	return os.MkdirAll(z.path(""), 0o755)
}

// path returns the location of an entry until the archive is written.
func (z *freezer) path(name string) string { return filepath.Join(z.Scratch, "frozen", name) }

func (z *freezer) Run(ctx context.Context) error {
	// The sibling starts first, because it could otherwise take the ports of the stopped node.
	three, err := z.StartSibling(ctx, "three", func(b *harness.TestCluster) {
		b.Nodes = 3
		b.Args = []string{"--partitions=2"}
	})
	if err != nil {
		return err
	}
	if err := z.fillAndKill(ctx, three, "cluster.json", "node2", "node1", "node0"); err != nil {
		return fmt.Errorf("freeze a cluster: %w", err)
	}
	if err := z.freezeNode(ctx); err != nil {
		return fmt.Errorf("freeze a single node: %w", err)
	}
	return writeArchive(z.out, os.DirFS(z.path("")))
}

func (z *freezer) freezeNode(ctx context.Context) error {
	if err := z.fillAndKill(ctx, z.TestCluster, "node.json", "killed"); err != nil {
		return err
	}
	if err := z.Start(ctx); err != nil {
		return err
	}
	for _, args := range [][]string{
		{"backup", "--out", z.path("backup.tar")},
		{"export", "--org", z.Org, "--app", z.App, "--credentials", "-o", z.path("export.ndjson")},
	} {
		if err := harness.RunTool(ctx, z.Binary, z.Password, z.Cluster.Addr(0), args...); err != nil {
			return err
		}
	}
	if err := z.Cluster.Stop(0); err != nil { // A node archives the rest of its log when it stops.
		return err
	}
	if timelines, _ := storedTimelines(z.TestCluster); len(timelines) > 0 {
		if err := os.CopyFS(z.path("store"), os.DirFS(storeDir(z.TestCluster))); err != nil {
			return err
		}
	}
	return os.CopyFS(z.path("stopped"), os.DirFS(z.Cluster.DataDir(0)))
}

// fillAndKill stores the fixture in a cluster, and kills its nodes under load, from the last to the
// first. It saves their directories under the given names, and the description as a file.
func (z *freezer) fillAndKill(ctx context.Context, b *harness.TestCluster, description string, names ...string) error {
	frozen, err := describeFixture(ctx, b, z.protocol)
	if err != nil {
		return err
	}
	frozen.Acknowledged, err = writeWhile(ctx, b.Apps[0], func() error {
		for i := range names {
			if err := errors.Join(client.Sleep(ctx, 300*time.Millisecond), b.Cluster.Kill(len(names)-1-i)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, name := range names {
		if err := os.CopyFS(z.path(name), os.DirFS(b.Cluster.DataDir(len(names)-1-i))); err != nil {
			return err
		}
	}
	frozen.Time = time.Now().UnixMilli()
	text, err := json.MarshalIndent(frozen, "", " ")
	if err != nil {
		return err
	}
	fmt.Fprintf(z.Out, "%s: %d reads and %d acknowledged writes\n", description, len(frozen.Reads), len(frozen.Acknowledged))
	return os.WriteFile(z.path(description), text, 0o644)
}

// writeWhile creates entities in the collection "writes" while it calls do, and returns the names
// of those that the server has acknowledged.
func writeWhile(ctx context.Context, app client.Target, do func() error) ([]string, error) {
	ctx, cancel := context.WithCancel(ctx)
	acknowledged := make([][]string, 3)
	var writers sync.WaitGroup
	for w := range acknowledged {
		writers.Go(func() {
			conn := client.NewConn(app.Addr, time.Second)
			defer conn.Close() //nolint:errcheck // there are no pending writes
			for i := 0; client.Sleep(ctx, 5*time.Millisecond) == nil; i++ {
				name := fmt.Sprintf("w%d-%d", w, i)
				if err := app.Call(conn, "POST", app.Path("writes"), map[string]string{"name": name}, nil); err == nil {
					acknowledged[w] = append(acknowledged[w], name)
				}
			}
		})
	}
	err := do()
	cancel()
	writers.Wait()
	return slices.Concat(acknowledged...), err
}
