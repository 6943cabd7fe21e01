package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// upgrader implements the upgrade command. It stores every kind of data in a cluster that runs an
// older version, and then upgrades the nodes one at a time under load. It runs the same consistency
// checks as the soak command and verifies that the data is unchanged.
type upgrader struct {
	soaker
	from string // path of the older binary
	to   string

	fullStop bool

	fixture *upgradeFixture
}

func (u *upgrader) Flags(f *pflag.FlagSet) {
	f.StringVar(&u.from, "from", "", "binary of the older version; --server is the newer one")
	f.BoolVar(&u.fullStop, "full-stop", false, "kill all nodes under load instead of replacing one at a time, as an upgrade across releases requires")
}

func (u *upgrader) Prepare(ctx context.Context) (err error) {
	if u.from == "" {
		return errors.New("missing --from, the binary of the older version")
	}
	u.to = u.Binary
	if u.to == "" {
		u.to, err = server.Find(ctx, u.Scratch)
	}
	u.Binary = u.from // The cluster starts with the older binary.
	u.Args = append([]string{"--backup-to=" + storeDir(u.TestCluster)}, u.Args...)
	u.clients = 6
	u.think = 20 * time.Millisecond
	u.checkTimeout = 20 * time.Second
	u.convergeTimeout = time.Minute
	return err
}

// Run upgrades the nodes one at a time under load, tests downgrading a node, and verifies that the
// data is unchanged. It then tests restoring the log archive, and loading a backup and an export
// that the older version created.
func (u *upgrader) Run(ctx context.Context) error {
	oldProtocol, err := u.protocol()
	if err != nil {
		return err
	}
	last := len(u.Apps) - 1 // Reserve the last application for the fixture data, so that the load clients do not modify it.
	home := u.Application(last)
	u.Apps = u.Apps[:last]
	if u.fixture, err = createFixture(ctx, home, client.Basic(u.Superuser, u.Password), oldProtocol); err != nil {
		return fmt.Errorf("create fixture on the older version: %w", err)
	}
	addr := u.Cluster.Addr(0)
	if err := errors.Join(harness.RunTool(ctx, u.from, u.Password, addr, "backup", "--out", u.file("backup.tar")),
		harness.RunTool(ctx, u.from, u.Password, addr, "export", "--org", home.Org, "--app", home.App, "-o", u.file("old.ndjson"))); err != nil {
		return err
	}
	replaceNodes := u.roll
	if u.fullStop {
		replaceNodes = u.killAndUpgrade
	}
	if err := replaceNodes(ctx); err != nil {
		return err
	}
	// This waits for the new protocol, so that the remaining checks use it.
	if err := u.verifyDowngrade(ctx, oldProtocol); err != nil {
		return err
	}
	for _, addr := range u.Cluster.Addrs() {
		if err := u.fixture.compare(ctx, addr); err != nil {
			return fmt.Errorf("verify data through %s after the upgrade: %w", addr, err)
		}
	}
	if err := u.fixture.verifyResume(ctx); err != nil {
		return fmt.Errorf("verify that pending work resumes after the upgrade: %w", err)
	}
	if err := u.verifyFunctions(ctx); err != nil {
		return fmt.Errorf("run functions after the upgrade: %w", err)
	}
	if err := u.verifyUsage(ctx); err != nil {
		return fmt.Errorf("count the usage of existing data: %w", err)
	}
	if err := u.fixture.verifyMigration(ctx); err != nil {
		return fmt.Errorf("migrate data after the upgrade: %w", err)
	}
	if err := u.verifyPointInTimeRestore(ctx); err != nil {
		return fmt.Errorf("restore the upgraded cluster to a point in time: %w", err)
	}
	pairs, err := u.CheckStopped(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(u.Out, "%d operations on %d keys; %d responses unchanged on every node; %d replica pairs had matching digests\n",
		u.total.Operations, u.keys, len(u.fixture.responses), u.pairs+pairs)
	return u.restore(ctx)
}

// roll upgrades the nodes one at a time, and rolls the first one back once.
func (u *upgrader) roll(ctx context.Context) error {
	for i := range u.Nodes {
		if err := u.upgrade(ctx, i); err != nil {
			return fmt.Errorf("upgrade node %d of %d: %w", i+1, u.Nodes, err)
		}
		if i == 0 && u.Nodes > 1 { // The protocol is unchanged, so the node can be rolled back.
			if err := errors.Join(u.replace(ctx, 0, u.from), u.replace(ctx, 0, u.to)); err != nil {
				return fmt.Errorf("roll back the first node: %w", err)
			}
		}
	}
	return nil
}

// killAndUpgrade checks that the newer binary rejects a rolling upgrade without harm. It then kills
// all nodes under load, and starts them with that binary.
func (u *upgrader) killAndUpgrade(ctx context.Context) error {
	return u.underLoad(ctx, 0, func() error {
		if err := u.replace(ctx, 0, u.to); !errors.Is(err, server.ErrExited) {
			return errors.Join(errors.New("the newer binary has started while older nodes run"), err)
		}
		u.Cluster.SetBinary(u.from)
		if err := errors.Join(u.Cluster.Reap(0), u.Start(ctx), client.Sleep(ctx, 3*time.Second)); err != nil {
			return fmt.Errorf("start the older binary again: %w", err)
		}
		for i := range u.Nodes {
			if err := u.Cluster.Kill(i); err != nil {
				return err
			}
		}
		u.Cluster.SetBinary(u.to)
		return errors.Join(u.Start(ctx), client.Sleep(ctx, time.Second))
	})
}

func (u *upgrader) file(name string) string { return filepath.Join(u.Scratch, name) }

// protocol returns the protocol version that the cluster currently uses.
func (u *upgrader) protocol() (uint32, error) {
	view, err := u.ClusterView()
	return view.Protocol, err
}

// upgrade restarts a node with the newer binary under load, and checks that old and new nodes reach
// the same state from the same commands. Before upgrading the last node, it also deletes that
// node's data and checks that the older binary can restore its replicas from the upgraded nodes.
func (u *upgrader) upgrade(ctx context.Context, node int) error {
	return u.underLoad(ctx, node, func() error {
		if node > 0 && node == u.Nodes-1 {
			u.Cluster.SetBinary(u.from)
			if err := errors.Join(u.Cluster.Kill(node), u.Cluster.Wipe(node), u.Start(ctx)); err != nil {
				return err
			}
		}
		if err := u.replace(ctx, node, u.to); err != nil {
			return err
		}
		return client.Sleep(ctx, time.Second) // Let the upgraded node run under load for a while.
	})
}

// verifyFunctions deploys functions, including a hook and a trigger, to applications that the older
// version created, and runs the workloads with them.
func (u *upgrader) verifyFunctions(ctx context.Context) error {
	if err := u.deployFunctions(ctx); err != nil {
		return err
	}
	if _, err := u.warmUpFunctions(ctx); err != nil {
		return err
	}
	return u.underLoad(ctx, u.Nodes, func() error { return client.Sleep(ctx, time.Second) })
}

// underLoad runs one numbered step of the upgrade while the clients run. It then checks their
// histories and compares the digests of the replicas.
func (u *upgrader) underLoad(ctx context.Context, step int, do func() error) error {
	cfg := u.historyConfig(fmt.Sprintf("upgrade%ds", step), rand.New(rand.NewPCG(u.Seed, uint64(step))).Uint64())
	recorder, err := history.NewRecorder(cfg)
	if err != nil {
		return err
	}
	others, err := u.sideWorkloads(ctx, cfg)
	if err != nil {
		return err
	}
	if err := runWithWorkloads(ctx, others, func() error { return recorder.RunWhile(ctx, do) }); err != nil {
		return err
	}
	if err := u.settle(ctx, others); err != nil {
		return err
	}
	if err := client.Retry(ctx, u.convergeTimeout, func() error { _, err := u.compareNodes(recorder); return err }); err != nil {
		return err
	}
	if err := u.checkHistories(recorder.History(), others, step); err != nil {
		return err
	}
	u.total.Add(recorder.History().Counts)
	return client.Retry(ctx, u.convergeTimeout, func() error { // Retry, because a replica may still be catching up.
		pairs, err := u.CompareReplicas()
		u.pairs += pairs
		return err
	})
}

// replace restarts a node with the given binary.
func (u *upgrader) replace(ctx context.Context, node int, binary string) error {
	if err := u.Cluster.Stop(node); err != nil {
		return err
	}
	u.Cluster.SetBinary(binary)
	if err := u.Cluster.Start(node); err != nil {
		return err
	}
	return u.Cluster.WaitAllReady(ctx)
}

// verifyDowngrade restarts a node with the older binary. The node must start if the cluster's
// protocol version is unchanged, and must fail to start otherwise.
func (u *upgrader) verifyDowngrade(ctx context.Context, oldProtocol uint32) error {
	var now uint32
	text, err := exec.CommandContext(ctx, u.to, "--version").Output()
	if err != nil {
		return err
	}
	if found := protocolInVersion.FindSubmatch(text); found != nil {
		if _, err := fmt.Sscan(string(found[1]), &now); err != nil {
			return fmt.Errorf("parse protocol version in %q: %w", text, err)
		}
	}
	if now < oldProtocol {
		return fmt.Errorf("version output must report protocol %d or later (got %q)", oldProtocol, text)
	}
	// Wait for the leader to raise the cluster's protocol version, which it does once all nodes
	// support the new version.
	if err := client.Retry(ctx, u.convergeTimeout, func() error {
		active, err := u.protocol()
		if err != nil {
			return err
		}
		if active != now {
			return fmt.Errorf("cluster uses protocol %d although all nodes support protocol %d", active, now)
		}
		return nil
	}); err != nil {
		return err
	}
	err = u.replace(ctx, 0, u.from)
	switch {
	case now == oldProtocol && err != nil:
		return fmt.Errorf("downgrade node while the cluster still uses protocol %d: %w", oldProtocol, err)
	case now == oldProtocol:
		fmt.Fprintf(u.Out, "protocol is still %d: the downgrade to the older version succeeded\n", oldProtocol)
		return u.replace(ctx, 0, u.to)
	case !errors.Is(err, server.ErrExited):
		return fmt.Errorf("binary with protocol %d did not exit on a cluster with protocol %d: %w", oldProtocol, now, err)
	}
	fmt.Fprintf(u.Out, "protocol was raised to %d: the older version exits at startup, as expected\n", now)
	u.Cluster.SetBinary(u.to)
	return errors.Join(u.Cluster.Reap(0), u.Start(ctx))
}

// protocolInVersion matches the supported protocol version in the output of "trellis --version".
var protocolInVersion = regexp.MustCompile(`protocol (\d+)`)

// restore uses the newer binary to create a cluster from the older version's backup, and imports
// the older version's export into it.
func (u *upgrader) restore(ctx context.Context) error {
	restored, err := restoreNode(ctx, u.TestCluster, u.to, u.file("restored"), "--from", u.file("backup.tar"))
	if err != nil {
		return fmt.Errorf("restore the older version's backup: %w", err)
	}
	defer func() { _ = restored.Close() }() // A cleanup error does not affect the test result.
	addr := restored.Addr(0)
	tool := func(args ...string) error { return harness.RunTool(ctx, u.to, u.Password, addr, args...) }
	if err := errors.Join(restored.Start(0), restored.WaitReady(ctx, 0)); err != nil {
		return fmt.Errorf("start a node from the older version's backup: %w", err)
	}
	if err := u.fixture.compare(ctx, addr); err != nil {
		return fmt.Errorf("verify data after restoring the older version's backup: %w", err)
	}
	copied, err := client.Prepare(client.Setup{Addr: addr, Org: u.fixture.app.Org, App: "copy", Superuser: u.Superuser, Password: u.Password})
	if err != nil {
		return err
	}
	if err := errors.Join(tool("import", "--org", copied.Org, "--app", copied.App, u.file("old.ndjson")),
		tool("export", "--org", copied.Org, "--app", copied.App, "-o", u.file("new.ndjson"))); err != nil {
		return err
	}
	before, err := os.ReadFile(u.file("old.ndjson"))
	if err != nil {
		return err
	}
	after, err := os.ReadFile(u.file("new.ndjson"))
	if err != nil {
		return err
	}
	if err := compareExports(before, after); err != nil {
		return fmt.Errorf("compare the older version's export with its re-export: %w", err)
	}
	fmt.Fprintf(u.Out, "restored the older version's backup and imported its export of %d lines\n", bytes.Count(before, []byte{'\n'}))
	return nil
}
