package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/storage/entity"
)

// apiKey is an API key in a request or response.
type apiKey struct {
	ID          string   `json:"id,omitempty"`
	Name        string   `json:"name"`
	Key         string   `json:"key,omitempty"`
	Suffix      string   `json:"suffix,omitempty"`
	FullAccess  bool     `json:"fullAccess,omitempty"`
	BypassRules *bool    `json:"bypassRules,omitempty"`
	Roles       []string `json:"roles,omitempty"`
	Permissions []string `json:"permissions,omitempty"`
	Expires     int64    `json:"expires,omitempty"`
	LastUsed    int64    `json:"lastUsed,omitempty"`
}

func newKeys() *cobra.Command {
	list := &cobra.Command{Use: "list", Short: "List API keys", Args: cobra.NoArgs}
	revoke := &cobra.Command{Use: "revoke ID", Short: "Revoke an API key", Args: cobra.ExactArgs(1)}
	cmd := &cobra.Command{Use: "keys", Short: "Manage the API keys of an application or organization"}
	cmd.AddCommand(
		newKeysCreate(),
		newKeysCommand(list, func(c *functionsClient, _ []string) error {
			var response struct{ Data []apiKey }
			if err := c.manageKeys(list.Context(), http.MethodGet, "", nil, &response); err != nil {
				return err
			}
			return printKeys(list.OutOrStdout(), response.Data)
		}),
		newKeysCommand(revoke, func(c *functionsClient, args []string) error {
			if _, ok := entity.ParseID(args[0]); !ok { // The argument may be the key itself, so it is not sent.
				return errors.New(`the argument must be an ID that "trellis keys list" prints`)
			}
			err := c.manageKeys(revoke.Context(), http.MethodDelete, "/"+args[0], nil, nil)
			if r := (*client.RequestError)(nil); c.App == "" && errors.As(err, &r) && r.Status == http.StatusNotFound {
				return fmt.Errorf("%w; if the key belongs to an application, specify --app", err)
			}
			return err
		}),
	)
	return cmd
}

func newKeysCreate() *cobra.Command {
	var key apiKey
	var expiresIn string
	var bypassRules bool
	create := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an API key and print it",
		Long: `Create an API key and print it. The key cannot be shown again. Specify either
--full-access, or --permission and --role. A limited key that can reach a
collection with row-level rules also needs --bypass-rules, which ignores the
rules within its permissions, or --bypass-rules=false, with which they treat
it as a guest.

  trellis keys create reports --org acme --app shop --permission 'get:/orders/**' --bypass-rules`,
		Args: cobra.ExactArgs(1),
	}
	create.Flags().BoolVar(&key.FullAccess, "full-access", false, "give the key full access")
	create.Flags().StringArrayVar(&key.Permissions, "permission", nil, "path permission of the key; can be repeated")
	create.Flags().StringArrayVar(&key.Roles, "role", nil, "role of the key; can be repeated")
	create.Flags().BoolVar(&bypassRules, "bypass-rules", false, "exempt the key from row-level rules within its permissions")
	create.Flags().StringVar(&expiresIn, "expires-in", "", "lifetime of the key, such as 12h or 30d (default: no expiry)")
	return newKeysCommand(create, func(c *functionsClient, args []string) error {
		if !key.FullAccess && len(key.Permissions)+len(key.Roles) == 0 {
			return errors.New("a key needs --full-access, --permission or --role")
		}
		key.Name = args[0]
		if create.Flags().Changed("bypass-rules") {
			key.BypassRules = &bypassRules
		}
		if create.Flags().Changed("expires-in") {
			lifetime, err := client.ParseDuration(expiresIn)
			if err != nil || lifetime <= 0 {
				return fmt.Errorf("--expires-in must be a positive duration such as 12h or 30d (got %q)", expiresIn)
			}
			key.Expires = time.Now().Add(lifetime).UnixMilli()
		}
		var response struct{ Data apiKey }
		err := c.manageKeys(create.Context(), http.MethodPost, "", key, &response)
		if r, ok := errors.AsType[*client.RequestError](err); ok && r.Property == "bypassRules" {
			return fmt.Errorf("%w; pass --bypass-rules or --bypass-rules=false", err)
		}
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(create.OutOrStdout(), client.EscapeLine(response.Data.Key))
		return err
	})
}

// newKeysCommand completes cmd with the flags that select the owner of the keys, and with run.
func newKeysCommand(cmd *cobra.Command, run func(c *functionsClient, args []string) error) *cobra.Command {
	app := newFunctionsCommand(cmd, func(c *functionsClient, args []string) error {
		// An unset shell variable must not create a key for the whole organization.
		if c.App == "" && cmd.Flags().Changed("app") {
			return errors.New("--app must not be empty")
		}
		return run(c, args)
	}).Flags().Lookup("app")
	cmd.Long = strings.Replace(cmd.Long, client.CredentialsHelp, client.CredentialsHelpWithoutKeys, 1)
	app.Usage += "; pass only --org for the keys of the organization"
	delete(app.Annotations, cobra.BashCompOneRequiredFlag)
	return cmd
}

// manageKeys sends a request to the keys of the selected application or organization.
func (c *functionsClient) manageKeys(ctx context.Context, method, suffix string, request, response any) error {
	path := "/management/orgs/" + url.PathEscape(c.Org)
	if c.App != "" {
		path += "/apps/" + url.PathEscape(c.App)
	}
	return c.Exchange(ctx, client.RequestTimeout, method, path+"/keys"+suffix, request, response)
}

func printKeys(out io.Writer, keys []apiKey) error {
	when := func(millis int64) string {
		if millis == 0 {
			return "never"
		}
		return time.UnixMilli(millis).UTC().Format(time.RFC3339)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "ID\tNAME\tSUFFIX\tEXPIRES\tLAST USED\tACCESS")
	for i := range keys {
		k := &keys[i]
		access := slices.Clone(k.Permissions)
		for _, role := range k.Roles {
			access = append(access, "role "+role)
		}
		if k.BypassRules != nil && *k.BypassRules {
			access = append(access, "bypasses rules")
		}
		if k.FullAccess {
			access = []string{"full"}
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", client.EscapeLine(k.ID), client.EscapeLine(k.Name), client.EscapeLine(k.Suffix), when(k.Expires), when(k.LastUsed), client.EscapeLine(strings.Join(access, "; ")))
	}
	return w.Flush()
}
