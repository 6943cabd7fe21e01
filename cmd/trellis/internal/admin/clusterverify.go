package admin

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage"
)

const savedStatesPath = "/system/cluster/saved/"

func (o *clusterCommand) resolve() *cobra.Command {
	cmd := &cobra.Command{
		Use: "resolve PARTITION", Short: "Choose the correct replica when no majority agrees", Args: cobra.ExactArgs(1),
		Long: `Compare the replicas of a partition, and stop those that are corrupt or differ
from the one on the node --keep. Without --yes, only print what would happen.`,
	}
	keep := cmd.Flags().String("keep", "", "ID or name of the node whose state is correct")
	confirmed := cmd.Flags().Bool("yes", false, "stop the rejected replicas")
	_ = cmd.MarkFlagRequired("keep") // cannot fail, because the flag is defined above
	cmd.RunE = func(c *cobra.Command, args []string) error {
		var replicas []node.ReplicaDigest
		path := fmt.Sprintf("/system/cluster/resolve/%s?keep=%s&confirm=%t", url.PathEscape(args[0]), url.QueryEscape(*keep), *confirmed)
		if err := o.DoWithTimeout(c.Context(), node.VerifyTimeout, http.MethodPost, path, nil, &replicas); err != nil {
			return err
		}
		if o.json {
			return printJSON(c.OutOrStdout(), replicas)
		}
		printResolution(c.OutOrStdout(), args[0], o.ServerFlags, replicas, *confirmed)
		return nil
	}
	return cmd
}

func printResolution(w io.Writer, partition, flags string, replicas []node.ReplicaDigest, confirmed bool) {
	printDigests(w, replicas)
	if !slices.ContainsFunc(replicas, func(d node.ReplicaDigest) bool { return d.Rejected }) {
		fmt.Fprintln(w, "No responding replica differs.")
		return
	}
	effect := "Rejected replicas stop, and data that only they have leaves the partition. Their states are saved unless they are corrupt."
	remedy := fmt.Sprintf(`the partition is unavailable until you run "trellis cluster repair %s%s"`, partition, flags)
	if partition == "0" {
		effect, remedy = "The nodes of rejected replicas exit and must be replaced.", `the whole cluster is unavailable until you run "trellis recover"`
	}
	fmt.Fprintln(w, effect)
	if kept := slices.DeleteFunc(slices.Clone(replicas), func(d node.ReplicaDigest) bool { return d.Rejected || d.Sum == "" }); 2*len(kept) <= len(replicas) {
		fmt.Fprintf(w, "No working majority remains, so %s, which can lose the latest writes.\n", remedy)
	}
	if !confirmed {
		fmt.Fprintln(w, "Nothing was changed. To continue, repeat the command with --yes.")
	} else {
		fmt.Fprintln(w, "The choice was recorded, and the rejected replicas are stopping.")
	}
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

func (o *clusterCommand) saved() *cobra.Command {
	cmd := o.newViewCommand("saved", "List the saved states of replicas that differed", func(w io.Writer, v *server.ClusterView) {
		client.PrintTable(w, func(add func(...any)) {
			add("NAME", "NODE", "API", "SIZE", "SAVED")
			for _, n := range v.Nodes {
				for _, s := range n.SavedStates {
					add(s.Name, n.ID, n.HTTPAddr, formatBytes(uint64(s.Bytes)), since(s.Time).String()+" ago")
				}
			}
		})
	}, func(v *server.ClusterView) any {
		byNode := map[string][]storage.SavedState{}
		for _, n := range v.Nodes {
			byNode[n.ID] = n.SavedStates
		}
		return byNode
	})
	download := &cobra.Command{Use: "download NAME FILE", Short: `Download a saved state from the node at --url, for "trellis export --from"`, Args: cobra.ExactArgs(2)}
	download.RunE = func(c *cobra.Command, args []string) error {
		resp, err := o.Send(c.Context(), http.MethodGet, savedStatesPath+url.PathEscape(args[0]), nil)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return backup.WriteFile(args[1], func(w io.Writer) error { _, err := io.Copy(w, resp.Body); return err })
	}
	remove := &cobra.Command{Use: "delete NAME", Short: "Delete a saved state from the node at --url", Args: cobra.ExactArgs(1)}
	confirmed := remove.Flags().Bool("yes", false, "confirm that the saved state is deleted permanently")
	remove.RunE = func(c *cobra.Command, args []string) error {
		if !*confirmed {
			return errors.New("deleting " + args[0] + " permanently loses any data that only this replica had; pass --yes to confirm")
		}
		return o.Do(c.Context(), http.MethodDelete, savedStatesPath+url.PathEscape(args[0]), nil)
	}
	cmd.AddCommand(download, remove)
	return cmd
}
