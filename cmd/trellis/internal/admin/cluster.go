package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
)

// clusterCommand holds the state shared by the subcommands of "trellis cluster".
type clusterCommand struct {
	client.Client
	json bool // print JSON instead of human-readable text
}

func newCluster() *cobra.Command {
	o := &clusterCommand{}
	c := &cobra.Command{Use: "cluster", Short: "Inspect a cluster and manage its nodes"}
	o.AddFlags(c)
	c.PersistentFlags().BoolVar(&o.json, "json", false, "print the output as JSON")
	c.AddCommand(
		o.newViewCommand("status", "Show the cluster's health, its problems with their next steps, its nodes and its partitions", func(w io.Writer, v *server.ClusterView) {
			printSummary(w, v)
			printNodes(w, v)
			printPartitions(w, v)
		}, func(v *server.ClusterView) any { return v }),
		o.newViewCommand("nodes", "List the nodes with their state, replicas, weight and free disk space", printNodes, func(v *server.ClusterView) any { return v.Nodes }),
		o.newViewCommand("partitions", "List the partitions with their size, weight, leaders and replication progress", printPartitions, func(v *server.ClusterView) any { return v.Partitions }),
		o.newApplicationsCommand(),
		o.newSetCommand(),
		o.newMoveCommand(),
		o.newMovesCommand(),
		o.verify(),
		o.purge(),
		o.repair(),
		o.resume(),
		o.moveFiles(),
		o.newDebugCommand(),
		o.newStateCommand("drain", "Move a node's replicas to other nodes", `Move a node's replicas to other nodes. The node keeps serving requests while it
is drained. You can remove or stop it once "trellis cluster nodes" shows that it
has only a replica of the system partition.`,
			http.MethodPut, "/drain", "draining node %s"),
		o.newStateCommand("activate", "Return a drained node to service", "Return a drained node to service, so that it can receive replicas again.",
			http.MethodPut, "/activate", "node %s is active"),
		o.newStateCommand("remove", "Permanently remove a node from the cluster", `Permanently remove a node from the cluster. A removed node can rejoin only as a
new node, with an empty data directory. Even with --force, another node must be
active and alive, and no partition may lose its working majority.`,
			http.MethodDelete, "", "removed node %s"),
	)
	return c
}

// newViewCommand returns a command that fetches the cluster status and prints it by calling
// printText. If --json is set, the command instead calls jsonPart to select part of the status, and
// prints that part as JSON.
func (o *clusterCommand) newViewCommand(use, short string, printText func(io.Writer, *server.ClusterView), jsonPart func(*server.ClusterView) any) *cobra.Command {
	return &cobra.Command{Use: use, Short: short, Args: cobra.NoArgs, RunE: func(c *cobra.Command, _ []string) error {
		var v server.ClusterView
		if err := o.Do(c.Context(), http.MethodGet, "/system/cluster", &v); err != nil {
			return err
		}
		if o.json {
			return printJSON(c.OutOrStdout(), jsonPart(&v))
		}
		printText(c.OutOrStdout(), &v)
		return nil
	}}
}

// newStateCommand returns a command that changes the state of a node. On success, the command
// prints a message built from the format string doneFormat and the node's ID.
func (o *clusterCommand) newStateCommand(use, short, long, method, suffix, doneFormat string) *cobra.Command {
	var force bool
	cmd := &cobra.Command{Use: use + " NODE", Short: short, Long: long, Args: cobra.ExactArgs(1), RunE: func(c *cobra.Command, args []string) error {
		path := "/system/cluster/nodes/" + url.PathEscape(args[0]) + suffix
		if force {
			path += "?force=true"
		}
		var respBody server.StateChange
		if err := o.Do(c.Context(), method, path, &respBody); err != nil {
			return err
		}
		if o.json {
			return printJSON(c.OutOrStdout(), respBody)
		}
		fmt.Fprintf(c.OutOrStdout(), doneFormat+"\n", respBody.Node)
		if len(respBody.Stuck) > 0 {
			fmt.Fprintf(c.OutOrStdout(), `Cannot move the node's replicas of %s: every other node already has a replica or cannot accept one.
They remain on the node until a new node joins ("trellis serve --join"). To cancel the drain, run "trellis cluster activate %s%s".
`, client.FormatCount(len(respBody.Stuck), "partition"), respBody.Node, o.ServerFlags)
		}
		return nil
	}}
	if method == http.MethodDelete {
		cmd.Flags().BoolVar(&force, "force", false, "remove the node even if it still has replicas; they are rebuilt from the remaining replicas")
	}
	return cmd
}

func (o *clusterCommand) verify() *cobra.Command {
	return &cobra.Command{
		Use: "verify", Short: "Compare the state hashes of all replicas",
		Long: `Compare the state hashes of all replicas, one partition at a time. Each replica
reads its entire state to compute the hash. A replica that differs from a
majority is stopped and replaced.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var all server.ClusterView
			if err := o.Do(c.Context(), http.MethodGet, "/system/cluster", &all); err != nil {
				return err
			}
			results := []server.Verification{}
			mismatches := 0
			for _, p := range all.Partitions {
				var v server.Verification
				if err := o.DoWithTimeout(c.Context(), node.VerifyTimeout, http.MethodGet, fmt.Sprintf("/system/cluster/verify/%d", p.Partition), nil, &v); c.Context().Err() != nil {
					return c.Context().Err()
				} else if err != nil { // An unavailable partition must not hide the results of the others.
					fmt.Fprintf(c.ErrOrStderr(), "partition %d: replicas could not be compared: %v\n", p.Partition, err)
					mismatches++
					continue
				}
				if !v.Agree {
					mismatches++
				}
				results = append(results, v)
				if !o.json {
					printVerification(c.OutOrStdout(), &v)
				}
			}
			if o.json {
				if err := printJSON(c.OutOrStdout(), results); err != nil {
					return err
				}
			}
			if mismatches > 0 {
				return fmt.Errorf("replicas of %s differ or could not be compared", client.FormatCount(mismatches, "partition"))
			}
			return nil
		},
	}
}

func printVerification(w io.Writer, v *server.Verification) {
	if v.Agree {
		fmt.Fprintf(w, "partition %d: %d replicas agree at log index %d, %d keys\n", v.Partition, len(v.Replicas), v.Replicas[0].Applied, v.Replicas[0].Keys)
		return
	}
	fmt.Fprintf(w, "partition %d: %s\n", v.Partition, describeMismatch(v.Replicas))
	printDigests(w, v.Replicas)
}

func printDigests(w io.Writer, replicas []node.ReplicaDigest) {
	for _, r := range replicas {
		line := r.Error
		if line == "" {
			line = fmt.Sprintf("log index %d, %d keys, %s", r.Applied, r.Keys, r.Sum)
		}
		if r.Copied != 0 {
			line += fmt.Sprintf(", copied from a leader at index %d", r.Copied)
		}
		if r.Rejected {
			line += " (REJECTED)"
		}
		fmt.Fprintf(w, "  %s: %s\n", r.Node, line)
	}
}

// describeMismatch explains a failed verification. Only different hashes at the same log index show
// that replicas have diverged.
func describeMismatch(replicas []node.ReplicaDigest) string {
	reason := "they are at different log indexes; retry when there are no writes"
	sums := map[uint64]string{}
	for _, r := range replicas {
		if r.Error != "" {
			reason = "a node did not return its hash"
			continue
		}
		if sum, seen := sums[r.Applied]; seen && sum != r.Sum {
			return "replicas do NOT agree"
		}
		sums[r.Applied] = r.Sum
	}
	return "replicas could not be compared, because " + reason
}

func printJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// printSummary prints the verdict and the problems that the server has found.
func printSummary(w io.Writer, v *server.ClusterView) {
	fmt.Fprintf(w, "%s: %s\n", v.Verdict, v.Summary)
	for _, p := range v.Problems {
		fmt.Fprintf(w, "\n%-8s  %s: %s\n", strings.ToUpper(p.Severity), p.Kind, client.EscapeLine(p.Text))
		if p.NextStep != "" {
			fmt.Fprintf(w, "%-8s  next step: %s\n", "", client.EscapeLine(p.NextStep))
		}
	}
	fmt.Fprintf(w, "\ncluster %s, protocol %d, up to %d replicas per application partition\n\n", v.Cluster, v.Protocol, v.Replicas)
}

func printNodes(w io.Writer, v *server.ClusterView) {
	client.PrintTable(w, func(add func(...any)) {
		add("NODE", "STATE", "ALIVE", "READY", "REPLICAS", "LEADS", "SIZE", "WEIGHT", "FREE", "SYNC", "CLOCK", "ZONE", "VERSION", "CLUSTER ADDRESS", "API", "JOINED")
		for _, n := range v.Nodes {
			free := "unknown"
			if n.FreeBytes != nil {
				free = formatBytes(*n.FreeBytes)
			}
			sync, clock := "-", "-"
			if n.DiskLatency != 0 {
				sync = fmt.Sprintf("%.1fms", n.DiskLatency)
			}
			if n.ClockOffset != nil {
				clock = (time.Duration(*n.ClockOffset) * time.Millisecond).Round(100 * time.Millisecond).String()
			}
			add(n.ID, n.State, n.Alive, n.Ready, n.Replicas, n.Leads, formatBytes(n.Bytes), fmt.Sprintf("%.2f", n.Weight), free, sync, clock, n.Zone, n.Version, n.ClusterAddr, n.HTTPAddr, since(n.Joined).String()+" ago")
		}
	})
}

func printPartitions(w io.Writer, v *server.ClusterView) {
	client.PrintTable(w, func(add func(...any)) {
		add("PARTITION", "NODE", "ROLE", "APPLIED", "LAG", "SURVIVES", "SIZE", "BUSY", "WEIGHT", "")
		for _, p := range v.Partitions {
			for _, r := range p.Replicas {
				note := ""
				if !r.Wanted {
					note = "leaving"
				}
				add(p.Partition, r.Node, r.Role, formatOptional(r.Applied), formatOptional(r.Lag), client.FormatCount(p.Survives, "node failure"), formatBytes(p.Bytes), fmt.Sprintf("%.0f%%", 100*p.Apply), fmt.Sprintf("%.2f", p.Weight), note)
			}
		}
	})
}

func formatOptional(n *uint64) string {
	if n == nil {
		return "-"
	}
	return fmt.Sprint(*n)
}

// since returns the time elapsed since ms, a Unix time in milliseconds, rounded to seconds.
func since(ms int64) time.Duration { return time.Since(time.UnixMilli(ms)).Round(time.Second) }
