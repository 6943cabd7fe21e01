package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// siteUploadTimeout is the timeout for uploading and storing a release.
const siteUploadTimeout = 30 * time.Minute

// siteState is the server's description of a site.
type siteState struct {
	Active   uint64
	Hosts    []string
	BaseURL  string
	Releases []struct {
		Number, Files, Size uint64
		Deployed            int64
	}
}

// siteUpload is the server's comparison of uploaded files with the active release.
type siteUpload struct {
	Release                 uint64 // number of the release with these files; 0 after a check
	Added, Changed, Removed int
	Warnings                []string
}

func (u *siteUpload) hasChanges() bool { return u.Added+u.Changed+u.Removed > 0 }

// sitePath returns the management path of the application's site.
func (c *functionsClient) sitePath() string {
	return c.AppPath("/site")
}

// archiveSite writes the site to a temporary file, so that a retry uploads the same files.
// The caller must call remove, even after an error.
func (d *deployment) archiveSite() (remove func(), err error) {
	if d.site == "" {
		return func() {}, nil
	}
	if d.archive, err = os.CreateTemp("", "trellis-site-"); err != nil {
		return func() {}, err
	}
	remove = func() {
		d.archive.Close()
		_ = os.Remove(d.archive.Name()) // A leftover temporary file is harmless.
	}
	return remove, writeSiteArchive(d.archive, d.site, func(name string) { d.warn("skipped hidden " + name) })
}

// uploadSite sends the archive, if there is one, to a route below the site, and sets d.upload.
func (d *deployment) uploadSite(ctx context.Context, route string) error {
	if d.archive == nil {
		return nil
	}
	api := d.Client
	api.ContentType = "application/gzip"
	d.upload = siteUpload{}
	err := api.DoWithTimeout(ctx, siteUploadTimeout, http.MethodPost, d.sitePath()+route, io.NewSectionReader(d.archive, 0, math.MaxInt64), &d.upload)
	if err != nil {
		return fmt.Errorf("upload the site: %w", err)
	}
	return nil
}

func (c *functionsClient) printActiveRelease(cmd *cobra.Command, number uint64) {
	fmt.Fprintf(cmd.OutOrStdout(), "Release %d of the site of %s/%s is active\n", number, c.Org, c.App)
}

// printSiteURLs prints the URL of each host name, with the scheme and port of the API's public URL.
func (c *functionsClient) printSiteURLs(cmd *cobra.Command, site *siteState) {
	if len(site.Hosts) == 0 {
		fmt.Fprintf(cmd.OutOrStdout(), "The site has no host name yet. The superuser can approve one:\n  trellis hosts approve HOST%s\n", c.AppFlags)
	}
	api, err := url.Parse(cmp.Or(site.BaseURL, c.URL))
	for _, host := range site.Hosts {
		if err == nil {
			if api.Port() != "" {
				host = net.JoinHostPort(host, api.Port())
			}
			host = api.Scheme + "://" + host + "/"
		}
		fmt.Fprintln(cmd.OutOrStdout(), " ", client.EscapeLine(host))
	}
}

func newSite() *cobra.Command {
	releases := &cobra.Command{Use: "releases", Short: "List the releases and host names of a site", Args: cobra.NoArgs}
	rollback := &cobra.Command{
		Use:   "rollback [RELEASE]",
		Short: "Activate an earlier release of a site",
		Long: `Activate the release that the active one replaced, or the stored release with the
given number.`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd := &cobra.Command{Use: "site", Short: "Manage the releases of an application's static site"}
	cmd.AddCommand(
		newFunctionsCommand(releases, func(c *functionsClient, _ []string) error { return c.listReleases(releases) }),
		newFunctionsCommand(rollback, func(c *functionsClient, args []string) error {
			path := c.sitePath() + "/rollback"
			if len(args) > 0 {
				path += "?release=" + url.QueryEscape(args[0])
			}
			var site siteState
			if err := c.Do(rollback.Context(), http.MethodPost, path, &site); err != nil {
				return err
			}
			c.printActiveRelease(rollback, site.Active)
			return nil
		}),
	)
	return cmd
}

func (c *functionsClient) listReleases(cmd *cobra.Command) error {
	var site siteState
	if err := c.Do(cmd.Context(), http.MethodGet, c.sitePath(), &site); err != nil {
		return err
	}
	client.PrintTable(cmd.OutOrStdout(), func(add func(...any)) {
		add("RELEASE", "DEPLOYED", "FILES", "BYTES", "STATE")
		for _, r := range site.Releases {
			state := "stored"
			if r.Number == site.Active {
				state = "active"
			}
			add(r.Number, time.UnixMilli(r.Deployed).UTC().Format(time.RFC3339), r.Files, r.Size, state)
		}
	})
	c.printSiteURLs(cmd, &site)
	return nil
}

func hostPath(host string) string { return "/system/hosts/" + url.PathEscape(host) }

func (c *functionsClient) approveHost(cmd *cobra.Command, host string) error {
	var response struct{ Data struct{ Host string } }
	err := c.Exchange(cmd.Context(), client.RequestTimeout, http.MethodPut, hostPath(host), map[string]string{"application": c.Org + "/" + c.App}, &response)
	if err == nil {
		fmt.Fprintf(cmd.OutOrStdout(), "Approved %s for the site of %s/%s\n", client.EscapeLine(response.Data.Host), c.Org, c.App)
	}
	return explainHostsError(err)
}

// explainHostsError adds the required credentials to an error with status 401.
func explainHostsError(err error) error {
	if r := (*client.RequestError)(nil); errors.As(err, &r) && r.Status == http.StatusUnauthorized {
		return fmt.Errorf("%w; only the superuser can manage host names, so set TRELLIS_SUPERUSER_PASSWORD and unset TRELLIS_TOKEN and TRELLIS_CLIENT_ID", err)
	}
	return err
}

func newHosts() *cobra.Command {
	approve := &cobra.Command{
		Use:   "approve HOST",
		Short: "Serve an application's site on a host name",
		Long: `Serve an application's site on a host name. The name then no longer serves the
API or the portal. Only the superuser can approve a name.`,
		Args: cobra.ExactArgs(1),
	}
	cmd := &cobra.Command{Use: "hosts", Short: "Manage the host names of static sites"}
	cmd.AddCommand(newFunctionsCommand(approve, func(c *functionsClient, args []string) error { return c.approveHost(approve, args[0]) }), newHostsList(), newHostsRevoke())
	approve.Long = strings.TrimSuffix(approve.Long, "\n\n"+client.CredentialsHelp)
	return cmd
}

func newHostsList() *cobra.Command {
	c := &client.Client{AllowTokenAuth: true}
	cmd := &cobra.Command{Use: "list", Short: "List the approved and revoked host names", Args: cobra.NoArgs}
	c.AddFlags(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		var hosts []struct {
			Host, Application string
			Revoked           bool
		}
		if err := c.Do(cmd.Context(), http.MethodGet, "/system/hosts", &hosts); err != nil {
			return explainHostsError(err)
		}
		client.PrintTable(cmd.OutOrStdout(), func(add func(...any)) {
			add("HOST", "APPLICATION", "STATE")
			for _, h := range hosts {
				state := "approved"
				if h.Revoked {
					state = "revoked"
				}
				if h.Application == "" {
					h.Application = "(deleted)"
				}
				add(client.EscapeLine(h.Host), client.EscapeLine(h.Application), state)
			}
		})
		return nil
	}
	return cmd
}

func newHostsRevoke() *cobra.Command {
	c := &client.Client{AllowTokenAuth: true}
	cmd := &cobra.Command{
		Use:   "revoke HOST",
		Short: "Stop serving a site on a host name",
		Long: `Stop serving a site on a host name. The name then responds with status 410, and
tells browsers to delete the site's service workers and stored data. It serves
neither the API nor another application until you revoke it with --forget.`,
		Args: cobra.ExactArgs(1),
	}
	c.AddFlags(cmd)
	forget := cmd.Flags().Bool("forget", false, "release the name for other uses, although browsers may still have the site's scripts")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		var data struct{ Host string }
		if err := c.Do(cmd.Context(), http.MethodDelete, hostPath(args[0])+"?forget="+strconv.FormatBool(*forget), &data); err != nil {
			return explainHostsError(err)
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), "Revoked", client.EscapeLine(data.Host))
		return err
	}
	return cmd
}
