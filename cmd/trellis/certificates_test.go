package main

import (
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/acmetest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const testDomain = "api.example.org"

// httpsCluster is a cluster whose nodes obtain certificates for testDomain from a test CA.
type httpsCluster struct {
	*testCluster

	ca    *acmetest.CA
	https [3]string
	plain [3]string
}

func newHTTPSCluster(t *testing.T, o acmetest.Options) *httpsCluster {
	c := &httpsCluster{testCluster: newTestCluster(t)}
	for i := range c.https {
		c.https[i], c.plain[i] = nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	}
	o.Backends = c.plain[:]
	c.ca = acmetest.Start(t, o)
	for i := range c.https {
		c.startHTTPS(i)
	}
	return c
}

func (c *httpsCluster) startHTTPS(i int) {
	c.env = append(c.ca.Environment(), "TRELLIS_PARTITIONS=1", "TRELLIS_PUBLIC_REGISTRATION=true", "TRELLIS_ADMIN_PASSWORD_MIN_LENGTH=4",
		"TRELLIS_DOMAIN="+testDomain, "TRELLIS_HTTPS_ADDR="+c.https[i], "TRELLIS_REDIRECT_ADDR="+c.plain[i])
	c.start(i)
}

// awaitCertificate waits until the nodes present the same valid certificate, other than old.
func (c *httpsCluster) awaitCertificate(old *x509.Certificate, nodes ...int) (cert *x509.Certificate) {
	c.t.Helper()
	waittest.Until(c.t, "the nodes present a new certificate", func() bool {
		cert = c.ca.Served(c.https[nodes[0]], testDomain)
		return cert != nil && !cert.Equal(old) && !slices.ContainsFunc(nodes, func(i int) bool { return !cert.Equal(c.ca.Served(c.https[i], testDomain)) })
	}, c.running[0].out, c.running[1].out, c.running[2].out)
	return cert
}

// kill kills node i and returns the other nodes.
func (c *httpsCluster) kill(i int) []int {
	_ = c.running[i].stop(syscall.SIGKILL) // The exit status is irrelevant.
	return []int{(i + 1) % 3, (i + 2) % 3}
}

func TestCertificateIsRenewedAfterLeaderFailure(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := newHTTPSCluster(t, acmetest.Options{Lifetime: 15 * time.Second})
	c.awaitCertificate(nil, 0, 1, 2)
	survivors := c.kill(c.leader(0))
	c.awaitCertificate(c.awaitCertificate(nil, survivors...), survivors...)
	for _, i := range survivors {
		waittest.Until(t, "the API is served over HTTPS", func() bool {
			resp, err := c.ca.Client(c.https[i]).Get("https://" + testDomain + "/status")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
}

// TestInterruptedOrderIsTakenOver kills the ordering node during validation. It then verifies that
// a node serves the certificates of the API and a site after a crash, without a quorum.
func TestInterruptedOrderIsTakenOver(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	validating, resume := make(chan struct{}), make(chan struct{})
	started, release := sync.OnceFunc(func() { close(validating) }), sync.OnceFunc(func() { close(resume) })
	defer release()
	c := newHTTPSCluster(t, acmetest.Options{BeforeValidation: func() { started(); <-resume }})
	var ordering int
	waittest.Until(t, "a node's challenge is being validated", func() bool {
		select {
		case <-validating:
			ordering = slices.IndexFunc(c.running[:], func(p *process) bool { return strings.Contains(p.out.String(), "ordering certificate") })
			return ordering >= 0
		default:
			return false
		}
	}, c.running[0].out)
	survivors := c.kill(ordering)
	release()
	cert := c.awaitCertificate(nil, survivors...)

	// The number of recorded attempts varies on a busy machine, but only one order may succeed.
	if logs := c.running[survivors[0]].out.String() + c.running[survivors[1]].out.String(); strings.Count(logs, "obtained certificate") > 1 {
		t.Errorf("several nodes obtained a certificate:\n%s", logs)
	}
	last := survivors[0]
	c.waitReady(last)
	const site = "www.example.org"
	c.createOrganization(http.DefaultClient)
	waittest.Until(t, "the site's name is approved", func() bool {
		req, err := http.NewRequest(http.MethodPut, c.running[last].url+"/system/hosts/"+site, strings.NewReader(`{"application": "acme/sandbox"}`))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth(serve.Defaults.Accounts.SuperuserName, clusterPassword)
		resp, err := http.DefaultClient.Do(req)
		return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
	})
	waittest.Until(t, "the site has a certificate", func() bool { return c.ca.Served(c.https[last], site) != nil }, c.running[last].out)
	c.kill(survivors[1])
	c.kill(last)
	c.startHTTPS(last)
	if !c.awaitCertificate(nil, last).Equal(cert) {
		t.Error("the restarted node presents another certificate")
	}
	if c.ca.Served(c.https[last], site) == nil {
		t.Error("the restarted node does not present the site's certificate")
	}
	waittest.Until(t, "the command lists the certificate without a quorum", func() bool {
		out, err := c.trellis(last, "certificates", "list")
		return err == nil && strings.Contains(out, testDomain+"  valid  "+cert.NotAfter.UTC().Format(time.RFC3339))
	}, c.running[last].out)
}
