package client

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// healthTimeout is shorter than the timeout of the health check in the Dockerfile.
const healthTimeout = 8 * time.Second

func newHealth() *cobra.Command {
	return &cobra.Command{
		Use:   "health",
		Short: "Check that the node on this machine can serve requests",
		Long: `Request /status from the node on this machine, and fail unless it can serve
requests. The command reads http-addr and tls-cert from the environment and the
TRELLIS_CONFIG file. It sends no credentials, and does not verify the certificate.`,
		Args: cobra.NoArgs,
		RunE: checkHealth,
	}
}

func checkHealth(cmd *cobra.Command, _ []string) error {
	node, err := serve.NodeSettings("http-addr", "tls-cert")
	if err != nil {
		return err
	}
	url, err := localURL(cmp.Or(node["http-addr"], serve.Defaults.Addr), node["tls-cert"] != "")
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(cmd.Context(), http.MethodGet, url+"/status", nil)
	if err != nil {
		return err
	}
	// The certificate names the public host, not the listen address. The transport uses no proxy.
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	httpClient := &http.Client{Transport: transport, Timeout: healthTimeout, CheckRedirect: rejectRedirect}
	resp, err := httpClient.Do(req)
	if err != nil {
		return fmt.Errorf("%w; if the node is running, set TRELLIS_HTTP_ADDR and TRELLIS_TLS_CERT to its settings", err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned status %s", req.URL, resp.Status)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), url, "is ready")
	return err
}
