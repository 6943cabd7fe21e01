package main

import (
	"crypto/tls"
	"net/http"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// TestTLSForTheAPIAndBetweenNodes verifies that, with certificates configured, the API accepts only
// TLS connections and the nodes form a cluster over mutual TLS.
func TestTLSForTheAPIAndBetweenNodes(t *testing.T) {
	t.Parallel()
	cert, key, pool := writeCertificate(t)
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}}}
	defer client.CloseIdleConnections()
	var addrs [2]string
	gossip := [2]string{nodetest.FreeAddr(t), nodetest.FreeAddr(t)}
	for i := range addrs {
		addrs[i] = nodetest.FreeAddr(t)
		cmd := exec.Command(binary, "serve", "--data-dir", t.TempDir(), "--http-addr", addrs[i],
			"--cluster-addr", nodetest.FreeAddr(t), "--gossip-addr", gossip[i], "--bootstrap-expect", "2", "--join", gossip[1-i],
			"--tls-cert", cert, "--tls-key", key, "--cluster-cert", cert, "--cluster-key", key, "--cluster-ca", cert)
		cmd.Env = append(os.Environ(), "TRELLIS_CLUSTER_SECRET="+testSecret, "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
		spawn(t, addrs[i], cmd)
	}
	for _, addr := range addrs {
		waittest.Until(t, addr+" serves", func() bool {
			res, err := client.Get("https://" + addr + "/status")
			if err != nil {
				return false
			}
			_ = res.Body.Close() // only the status code is needed
			return res.StatusCode == http.StatusOK
		})
		if res, err := http.Get("http://" + addr + "/status"); err == nil {
			_ = res.Body.Close() // only the status code is needed
			if res.StatusCode == http.StatusOK {
				t.Error("the API is served without TLS")
			}
		}
	}
}
