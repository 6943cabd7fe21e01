package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// auditCommand holds the options of "trellis audit".
type auditCommand struct {
	client.Client
	org    string
	limit  int
	asJSON bool
}

func newAudit() *cobra.Command {
	c := &auditCommand{Client: client.Client{AllowTokenAuth: true}}
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Print the audit log, newest event first",
		Long: `Print the audit log, newest event first. Without --org, the command prints the
events of all organizations and of the cluster, which requires the superuser.

  trellis audit --org acme --action signin --result failure --since 24h

` + client.CredentialsHelpWithoutKeys,
		Args: cobra.NoArgs,
	}
	c.AddFlags(cmd)
	flags := cmd.Flags()
	flags.StringVar(&c.org, "org", "", "name of the organization")
	flags.IntVar(&c.limit, "limit", 100, "maximum number of events; 0 prints all")
	flags.BoolVar(&c.asJSON, "json", false, "print each event as one line of JSON")
	filters := map[string]*string{
		"application": flags.String("app", "", "only events of the application with this name"),
		"action":      flags.String("action", "", "only this action or group of actions, such as role or role.permissions"),
		"actor":       flags.String("actor", "", "only events of the caller with this name or UUID"),
		"target":      flags.String("target", "", "only events whose target contains this text"),
		"address":     flags.String("address", "", "only events from this IP address"),
		"result":      flags.String("result", "", "only this result: success, denied, failure or unknown"),
		"since":       flags.String("since", "", "only events from this time on: an age such as 24h or 7d, or an RFC 3339 time"),
		"until":       flags.String("until", "", "only events before this time, in the same formats as --since"),
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if c.limit < 0 {
			return fmt.Errorf("--limit must not be negative (got %d)", c.limit)
		}
		query := url.Values{}
		for name, given := range filters {
			value := *given
			if value == "" {
				continue
			}
			if name == "since" || name == "until" {
				if value, err = auditTime(name, value); err != nil {
					return err
				}
			}
			query.Set(name, value)
		}
		return c.printEvents(cmd.Context(), cmd.OutOrStdout(), query)
	}
	return cmd
}

// auditTime converts an age or an RFC 3339 time to milliseconds since the Unix epoch.
func auditTime(flag, value string) (string, error) {
	t, err := time.Parse(time.RFC3339, value)
	if age, invalid := client.ParseDuration(value); invalid == nil && age >= 0 {
		t, err = time.Now().Add(-age), nil
	}
	if err != nil {
		return "", fmt.Errorf("--%s must be an age such as 24h or 7d, or a time such as 2027-01-31T12:00:00Z (got %q)", flag, value)
	}
	return strconv.FormatInt(max(0, t.UnixMilli()), 10), nil
}

// auditPage is a response of the audit API.
type auditPage struct {
	Data   []json.RawMessage `json:"data"`
	Cursor string            `json:"cursor"`
}

func (c *auditCommand) printEvents(ctx context.Context, out io.Writer, query url.Values) error {
	const maxPage = 1000
	path := "/system/audit"
	if c.org != "" {
		path = "/management/orgs/" + url.PathEscape(c.org) + "/audit"
	}
	for printed := 0; c.limit == 0 || printed < c.limit; {
		query.Set("limit", strconv.Itoa(min(maxPage, cmp.Or(c.limit, printed+maxPage)-printed)))
		page, err := c.fetch(ctx, path+"?"+query.Encode())
		if err != nil {
			return err
		}
		for _, event := range page.Data {
			if err := c.printEvent(out, event); err != nil {
				return err
			}
		}
		printed += len(page.Data)
		if page.Cursor == "" {
			if printed == 0 {
				return c.checkApplication(ctx, query.Get("application"))
			}
			break
		}
		query.Set("cursor", page.Cursor)
	}
	return nil
}

// checkApplication returns an error if the --app filter names no application of the organization.
// It is called only if no event matches, because a deleted application can still have events.
func (c *auditCommand) checkApplication(ctx context.Context, name string) error {
	if name == "" || c.org == "" {
		return nil
	}
	name = name[strings.LastIndex(name, "/")+1:] // The filter also accepts "organization/application".
	var ignored any
	if err := c.Do(ctx, http.MethodGet, "/management/orgs/"+url.PathEscape(c.org)+"/apps/"+url.PathEscape(name), &ignored); err != nil {
		return fmt.Errorf("no events match; look up application %q: %w", name, err)
	}
	return nil
}

func (c *auditCommand) fetch(ctx context.Context, path string) (page auditPage, err error) {
	ctx, cancel := context.WithTimeout(ctx, client.RequestTimeout)
	defer cancel()
	resp, err := c.Send(ctx, http.MethodGet, path, nil)
	if err != nil {
		return page, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(&page); err != nil {
		return page, fmt.Errorf("decode response from %s: %w", c.URL, err)
	}
	return page, nil
}

// printEvent prints one line. It quotes the names that clients choose, so that they cannot forge
// fields or control the terminal.
func (c *auditCommand) printEvent(out io.Writer, event json.RawMessage) error {
	if c.asJSON {
		_, err := fmt.Fprintf(out, "%s\n", event)
		return err
	}
	var e struct {
		Time, Count                                                 int64
		Actor                                                       struct{ Type, UUID, Name string }
		Address, Action, Application, Target, Detail, Result, Error string
	}
	if err := json.Unmarshal(event, &e); err != nil {
		return fmt.Errorf("decode audit event: %w", err)
	}
	line := fmt.Sprintf("%s %s %s by=%s", time.UnixMilli(e.Time).UTC().Format(time.RFC3339), e.Action, e.Result, e.Actor.Type)
	for _, field := range [][2]string{{"actor", cmp.Or(e.Actor.Name, e.Actor.UUID)}, {"address", e.Address}, {"app", e.Application}, {"target", e.Target}, {"detail", e.Detail}, {"error", e.Error}} {
		if field[1] != "" {
			line += fmt.Sprintf(" %s=%q", field[0], field[1])
		}
	}
	if e.Count > 1 {
		line += fmt.Sprintf(" count=%d", e.Count)
	}
	_, err := fmt.Fprintln(out, line)
	return err
}
