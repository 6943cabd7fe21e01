// Package faults implements the bench commands that check the server's guarantees during failures,
// attacks and cluster changes: attack, soak, survive, upgrade, freeze, reopen, planned and damage.
// Each command returns an error if it finds a violation.
package faults

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/bench/internal/harness"
)

// Commands returns the package's subcommands, including the hidden one that they start as a child
// process.
func Commands() []*cobra.Command {
	randomSeed := uint64(time.Now().UnixNano())
	commands := harness.NewCommands([]harness.Command{
		{
			Name:    "attack",
			Short:   "Send worst-case requests, and check that the nodes and another tenant are unaffected",
			Cluster: harness.TestCluster{Nodes: 3, Seed: 1},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &attack{TestCluster: b} },
		},
		{
			Name:    "soak",
			Short:   "Inject random faults under load and verify consistency and durability",
			Cluster: harness.TestCluster{Nodes: 3, Seed: randomSeed, InjectsFaults: true},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &soaker{TestCluster: b} },
		},
		{
			Name:    "survive",
			Short:   "Kill the leader repeatedly during background jobs and verify their results",
			Cluster: harness.TestCluster{Nodes: 3, Seed: randomSeed, InjectsFaults: true, NumApps: 3},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &survivalTest{TestCluster: b} },
		},
		{
			Name:    "upgrade",
			Short:   "Upgrade a cluster from an older version one node at a time and verify its data",
			Cluster: harness.TestCluster{Nodes: 3, Seed: randomSeed, NumApps: 3},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &upgrader{soaker: soaker{TestCluster: b}} },
		},
		{
			Name:    "freeze",
			Short:   "Store every kind of data with one version, and save it as a fixture for later versions",
			Cluster: harness.TestCluster{Nodes: 1, Seed: 1},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &freezer{TestCluster: b} },
		},
		{
			Name:    "reopen",
			Short:   "Compare the first start on an older version's data with an ordinary restart",
			Cluster: harness.TestCluster{Nodes: 1, Seed: 1},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &reopener{TestCluster: b} },
		},
		{
			Name:    "planned",
			Short:   "Grow, shrink, replace and restart nodes under load and verify that no request fails",
			Cluster: harness.TestCluster{Nodes: 5, Seed: 1, Growing: true, NumApps: 3},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &plannedChanges{TestCluster: b} },
		},
		{
			Name:    "damage",
			Short:   "Corrupt or truncate a killed server's files and verify that corrupt data is never served",
			Cluster: harness.TestCluster{Nodes: 1, Seed: randomSeed},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &corruptionTest{TestCluster: b} },
		},
	})
	return append(commands, attackerCommand())
}
