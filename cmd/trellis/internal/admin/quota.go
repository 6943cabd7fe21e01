package admin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/storage/entity"
)

// quotaState is the server's description of an application's quotas and usage, in bytes.
type quotaState struct {
	Bytes, UserBytes, Used, UsedByFiles uint64
	Counting                            bool
	Allowances                          map[string]struct{ Bytes, Used uint64 }
}

func newQuota() *cobra.Command {
	cmd := &cobra.Command{Use: "quota", Short: "Show and set the storage quotas of an application"}
	cmd.AddCommand(newQuotaShow(), newQuotaSet())
	return cmd
}

func newQuotaShow() *cobra.Command {
	cmd := &cobra.Command{Use: "show", Short: "Show the storage quotas and usage of an application", Args: cobra.NoArgs}
	user := cmd.Flags().String("user", "", "also show the usage of the user with this username, email address or UUID")
	c := &client.AppClient{}
	return c.Command(cmd, func([]string) error {
		var quota, ofUser quotaState
		if err := c.Do(cmd.Context(), http.MethodGet, c.AppPath("/quota"), &quota); err != nil {
			return err
		}
		if *user != "" {
			if err := c.Do(cmd.Context(), http.MethodGet, c.AppPath("/quota/users/"+url.PathEscape(*user)), &ofUser); err != nil {
				return err
			}
		}
		printQuota(cmd, &quota)
		if *user != "" {
			fmt.Fprintf(cmd.OutOrStdout(), "Used by %s: %s\n", client.EscapeLine(*user), formatBytes(ofUser.Used))
		}
		printAllowances(cmd, &quota)
		return nil
	})
}

func newQuotaSet() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set",
		Short: "Set the storage quotas of an application",
		Long: `Set the storage quota of an application, or of each of its users. A size is an
integer with an optional unit: KiB, MiB, GiB or TiB. The size 0 removes a quota.`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().String("bytes", "", "quota of the application, such as 10GiB; only the superuser can set it")
	cmd.Flags().String("user-bytes", "", "quota of each user, such as 100MiB")
	c := &client.AppClient{}
	return c.Command(cmd, func([]string) error {
		request := map[string]uint64{}
		for _, quota := range [...]struct{ flag, field string }{{"bytes", "bytes"}, {"user-bytes", "userBytes"}} {
			if flag := cmd.Flag(quota.flag); flag.Changed {
				size, ok := parseQuotaSize(flag.Value.String())
				if !ok {
					return fmt.Errorf("--%s must be an integer with an optional unit (KiB, MiB, GiB or TiB), and less than 8192TiB (got %q)", quota.flag, flag.Value)
				}
				request[quota.field] = size
			}
		}
		if len(request) == 0 {
			return errors.New("missing --bytes or --user-bytes")
		}
		var response struct{ Data quotaState }
		if err := c.Exchange(cmd.Context(), client.RequestTimeout, http.MethodPut, c.AppPath("/quota"), request, &response); err != nil {
			return err
		}
		printQuota(cmd, &response.Data)
		return nil
	})
}

// parseQuotaSize parses a size such as "512" or "10GiB".
func parseQuotaSize(text string) (size uint64, ok bool) {
	shift := 0
	for i, unit := range [...]string{"KiB", "MiB", "GiB", "TiB"} {
		if number, found := strings.CutSuffix(text, unit); found {
			text, shift = number, 10*(i+1)
			break
		}
	}
	n, err := strconv.ParseUint(text, 10, 64)
	return n << shift, err == nil && n <= entity.MaxQuota>>shift
}

func printQuota(cmd *cobra.Command, q *quotaState) {
	limit := func(size uint64) string {
		if size == 0 {
			return "unlimited"
		}
		return formatBytes(size)
	}
	out := cmd.OutOrStdout()
	fmt.Fprintf(out, "Quota: %s\nQuota per user: %s\nUsed: %s (files: %s)\n", limit(q.Bytes), limit(q.UserBytes), formatBytes(q.Used), formatBytes(q.UsedByFiles))
	switch {
	case q.Counting:
		fmt.Fprintln(out, "Existing data is still being counted, so quotas are not enforced yet.")
	case q.Bytes != 0 && q.Used >= q.Bytes:
		fmt.Fprintln(out, "The application has reached its quota, so writes that add data are rejected.")
	}
}

// printAllowances prints the allowances that are in use, starting with the fullest.
func printAllowances(cmd *cobra.Command, q *quotaState) {
	percent := func(name string) float64 {
		return 100 * float64(q.Allowances[name].Used) / float64(q.Allowances[name].Bytes)
	}
	fullestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(percent(b), percent(a)), cmp.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(q.Allowances), fullestFirst) {
		if a := q.Allowances[name]; a.Used > 0 {
			fmt.Fprintf(cmd.OutOrStdout(), "Allowance for %s: %s of %s (%.0f%%)\n", client.EscapeLine(name), formatBytes(a.Used), formatBytes(a.Bytes), percent(name))
		}
	}
}

// formatBytes formats a size with a binary unit, such as "1.5 GiB".
func formatBytes(n uint64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	size, units := float64(n)/1024, "KMGTPE"
	for ; size >= 1024; units = units[1:] {
		size /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", size, units[0])
}
