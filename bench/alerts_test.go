//go:build alerts

package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/plan"
)

// timeScale is the factor by which the test shortens all durations in alerts.yaml. Other thresholds
// are unchanged.
const timeScale = 20

// TestAlerts runs Prometheus against three nodes under write load. It verifies that each alert is
// inactive before its fault, fires during the fault and resolves afterward.
func TestAlerts(t *testing.T) {
	w := newMonitoredCluster(t)
	const duration = time.Hour
	// Exempt these two alerts from testing. They fire only on server bugs, which this test cannot
	// inject.
	covered := []string{"Defect", "ApplySlow"}
	// These alerts need --domain, which excludes the --tls-cert of this cluster. alerts.test.yaml
	// tests their rules, and api/server tests their metrics.
	covered = append(covered, "CertificateMissing", "CertificateNotRenewed")
	// These alerts need an outage of the store that lasts for minutes, because their thresholds are
	// not scaled. alerts.test.yaml tests their rules.
	covered = append(covered, "ArchiveLate", "ArchiveGap")
	// These alerts need changed files. alerts.test.yaml tests their rules.
	covered = append(covered, "ReplicasDiffer", "NoMajority", "CorruptFile")
	// These alerts need a replaced data directory or zones. alerts.test.yaml tests their rules.
	covered = append(covered, "DataDirectoryRejected", "ZoneAtRisk")
	// These alerts need a failing command. alerts.test.yaml tests their rules.
	covered = append(covered, "PartitionFailed", "ReplicaStopped", "RepairStuck")
	// This alert needs a restored cluster. alerts.test.yaml tests its rule, and api/internal/resttest
	// tests its metric.
	covered = append(covered, "ClusterPaused")
	// api/internal/resttest tests the metrics of these alerts, and alerts.test.yaml tests their rules.
	covered = append(covered, "QuotaAlmostReached", "AllowanceAlmostFull", "KeyRotationIncomplete")
	covered = append(covered, "PartitionSaturated", "MoveStuck", "MoveAborted")
	// No case below injects the faults of these alerts. alerts.test.yaml tests their rules.
	covered = append(covered, "LinkDown", "ClockWrong", "NodeAvoidsLeadership", "WritesRejectedForSpace", "AuditEventsNotStored", "LowMemory")
	for _, c := range []struct {
		alerts string
		// fault causes the failure that should trigger the alerts, and repairs it before returning.
		// The test calls it repeatedly until the context is canceled.
		fault func(context.Context) error
	}{
		{"NodeDown", w.faultFunc("kill follower", duration)},
		{"ReplicaNotReady ApplyBehind", w.faultFunc("isolate follower", duration)},
		{"PartitionWithoutLeader ServerErrors", w.killTwo},
		{"DiskSlow WritesSlow", w.faultFunc("freeze leader's disk", 1500*time.Millisecond)},
		{"LeadersChange", w.faultFunc("isolate leader", 3*time.Second)},
		{"NodeRefused", w.connectUnauthenticated},
		{"CertificateEnds", w.shortCertificate},
		{"PushLate", w.blockPush},
		{"TaskFailedPermanently", w.rejectEmail},
		{"BackupTooOld", w.blockBackups},
		{"DiskFull", w.faultFunc("fill leader's disk", duration)},
	} {
		alerts := strings.Fields(c.alerts)
		covered = append(covered, alerts...)
		t.Run(c.alerts, func(t *testing.T) {
			must(t, w.await(t.Context(), alerts, false))
			startTime := time.Now()
			ctx, heal := context.WithCancel(t.Context())
			var waiting sync.WaitGroup
			waiting.Go(func() {
				defer heal()
				if err := w.await(ctx, alerts, true); err != nil {
					t.Error(err)
				}
				t.Logf("waited for %s", time.Since(startTime).Round(time.Second))
			})
			for ctx.Err() == nil {
				if err := c.fault(ctx); err != nil && !errors.Is(err, context.Canceled) {
					t.Error(err)
					heal()
				}
			}
			waiting.Wait()
			must(t, w.Start(t.Context()), w.await(t.Context(), alerts, false))
		})
	}
	for _, m := range regexp.MustCompile(`alert: Trellis(\w+)`).FindAllStringSubmatch(w.rules, -1) {
		if !slices.Contains(covered, m[1]) {
			t.Errorf("no test case triggers alert %s", m[1])
		}
	}
}

// monitoredCluster is a cluster and the Prometheus server that scrapes it.
type monitoredCluster struct {
	harness.TestCluster
	partition  int // partition that stores the application
	rules      string
	prometheus string // address of the Prometheus server
}

func newMonitoredCluster(t *testing.T) *monitoredCluster {
	t.Chdir("..")
	w := &monitoredCluster{TestCluster: harness.TestCluster{Nodes: 3, Netns: true, Disks: true, Ready: 2 * time.Minute, Org: "bench", App: "load", Out: t.Output()}}
	must(t, w.CreateScratchDir())
	t.Cleanup(func() { must(t, w.Close(t.Failed())) })
	cert := w.file("node.pem")
	w.Args = []string{"--config", w.file("trellis.yaml"), "--metrics-addr", "0.0.0.0:8083", "--partitions", "2",
		"--backup-to", w.file("backups"), "--backup-every", "1m", "--cluster-cert", cert, "--cluster-key", cert, "--cluster-ca", cert}
	must(t, w.put("trellis.yaml", "portal: false"), w.installCertificate(365), w.Open(t.Context()))
	var err error
	w.partition, err = w.FindPartition(w.Apps[0])
	must(t, err)
	w.startPrometheus(t)
	var writing sync.WaitGroup
	t.Cleanup(writing.Wait)
	for _, addr := range w.Cluster.Addrs() {
		writing.Go(func() {
			for client.Sleep(t.Context(), 100*time.Millisecond) == nil {
				// Ignore the error, because writes are expected to fail while a fault is active.
				_ = callAPI(w.Apps[0].At(addr), "PUT", w.Apps[0].Path("probes", "probe"), map[string]any{"at": time.Now()}, nil)
			}
		})
	}
	return w
}

func (w *monitoredCluster) file(name string) string { return filepath.Join(w.Scratch, name) }

func (w *monitoredCluster) put(name, text string) error {
	return os.WriteFile(w.file(name), []byte(text), 0o600)
}

// port returns the address of the given port on a node's host.
func (w *monitoredCluster) port(node int, port string) string {
	host, _, _ := net.SplitHostPort(w.Cluster.Addr(node))
	return net.JoinHostPort(host, port)
}

func callAPI(to client.Target, method, path string, in, out any, headers ...string) error {
	conn := client.NewConn(to.Addr, client.Timeout)
	defer conn.Close()
	return to.CallWith(conn, method, path, in, out, headers...)
}

func (w *monitoredCluster) startPrometheus(t *testing.T) {
	rules, err := os.ReadFile("docs/monitoring/alerts.yaml")
	must(t, err)
	w.rules = regexp.MustCompile(`\b\d+[mh]\b`).ReplaceAllStringFunc(string(rules), func(text string) string {
		d, _ := time.ParseDuration(text)
		return (d / timeScale).String()
	})
	w.rules = strings.NewReplacer("> 900", fmt.Sprint("> 900 / ", timeScale), "3600)", fmt.Sprintf("3600 / %d)", timeScale)).Replace(w.rules)
	free, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	w.prometheus = free.Addr().String()
	must(t, free.Close(), w.put("alerts.yaml", w.rules), w.put("prometheus.yaml", fmt.Sprintf(`
global: {scrape_interval: 2s, evaluation_interval: 1s}
rule_files: [alerts.yaml]
scrape_configs: [{job_name: trellis, static_configs: [{targets: [%q, %q, %q]}]}]`, w.port(0, "8083"), w.port(1, "8083"), w.port(2, "8083"))))
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file", w.file("prometheus.yaml"), "--storage.tsdb.path", w.file("series"),
		"--web.listen-address", w.prometheus, "--log.level", "error")
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // The process was killed, so its exit status is meaningless.
}

// await waits until all of the given alerts reach the requested state. If the boolean argument is
// true, each alert must have fired. Otherwise, each must be inactive, meaning neither firing nor
// pending.
func (w *monitoredCluster) await(ctx context.Context, alerts []string, firing bool) error {
	left := slices.Clone(alerts)
	return client.Retry(ctx, 8*time.Minute, func() error {
		var now struct {
			Data struct {
				Alerts []struct {
					State  string
					Labels struct{ Alertname string }
				}
			}
		}
		if err := errors.Join(client.Sleep(ctx, time.Second), callAPI(client.Target{Addr: w.prometheus}, "GET", "/api/v1/alerts", nil, &now)); err != nil {
			return err
		}
		active := map[string]bool{}
		for _, a := range now.Data.Alerts {
			if a.State == "firing" || !firing {
				active[a.Labels.Alertname] = true
			}
		}
		if left = slices.DeleteFunc(left, func(name string) bool { return active["Trellis"+name] == firing }); len(left) > 0 {
			return fmt.Errorf("%v: want firing %t; there are %v", left, firing, now.Data.Alerts)
		}
		return nil
	})
}

// faultFunc returns a function that injects the named fault from package plan.
func (w *monitoredCluster) faultFunc(name string, duration time.Duration) func(context.Context) error {
	all := plan.Faults()
	s := plan.Injection{Fault: all[slices.IndexFunc(all, func(f plan.Fault) bool { return f.Name == name })], For: duration}
	return func(ctx context.Context) error {
		return s.Run(ctx, w.Cluster, s.ChooseTargets(w.Cluster.Replicas(), w.partition))
	}
}

// holdFault keeps an injected fault active by blocking until ctx is canceled. The caller passes the
// errors from injecting the fault. If any of them is not nil, holdFault returns them immediately.
func holdFault(ctx context.Context, errs ...error) error {
	err := errors.Join(errs...)
	if err == nil {
		<-ctx.Done()
	}
	return err
}

func (w *monitoredCluster) killTwo(ctx context.Context) error {
	return holdFault(ctx, w.Cluster.Kill(1), w.Cluster.Kill(2))
}

// connectUnauthenticated connects to a node's cluster port without credentials.
func (w *monitoredCluster) connectUnauthenticated(ctx context.Context) error {
	if conn, err := tls.Dial("tcp", w.port(0, "8081"), &tls.Config{InsecureSkipVerify: true}); err == nil {
		conn.Close()
	}
	return client.Sleep(ctx, time.Second)
}

func (w *monitoredCluster) shortCertificate(ctx context.Context) error {
	return errors.Join(holdFault(ctx, w.installCertificate(7)), w.installCertificate(365))
}

// installCertificate gives all nodes a self-signed certificate that is valid for the given number
// of days.
func (w *monitoredCluster) installCertificate(days int) error {
	_, key, _ := ed25519.GenerateKey(nil) // GenerateKey cannot fail with the default random source.
	c := &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, days)}
	signed, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	return errors.Join(err, keyErr, w.put("node.pem", string(text)))
}

// blockBackups makes backups fail by replacing the backup directory with a regular file.
func (w *monitoredCluster) blockBackups(ctx context.Context) error {
	return errors.Join(holdFault(ctx, os.RemoveAll(w.file("backups")), w.put("backups", "")), os.Remove(w.file("backups")))
}

// blockPush sends notifications through a push service that hangs for a minute on each request.
func (w *monitoredCluster) blockPush(ctx context.Context) error {
	app := w.Apps[0]
	var devices []map[string]string
	for i := range 1000 {
		devices = append(devices, map[string]string{"bell.notifier.id": fmt.Sprint("slow:", 60_000+i)})
	}
	return errors.Join(holdFault(ctx,
		callAPI(app, "POST", app.Path("notifiers"), []byte(`{"name":"bell","provider":"noop"}`), nil),
		callAPI(app, "POST", app.Path("devices"), devices, nil),
		callAPI(app, "POST", app.Path("devices")+"/*/notifications", []byte(`{"payloads":{"bell":"late"}}`), nil),
	), callAPI(app, "DELETE", app.Path("notifiers", "bell"), nil, nil))
}

// rejectEmail triggers an email and runs an SMTP server that rejects every recipient.
func (w *monitoredCluster) rejectEmail(ctx context.Context) error {
	conn, err := net.Dial("tcp", w.Cluster.Addr(0))
	if err != nil {
		return err
	}
	conn.Close()
	here := conn.LocalAddr().(*net.TCPAddr).IP // address at which the nodes can reach this process
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: here})
	if err != nil {
		return err
	}
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			smtp := textproto.NewConn(conn)
			for resp, line := "220 hello", ""; err == nil; {
				smtp.PrintfLine("%s", resp)
				resp = "250 ok"
				if line, err = smtp.ReadLine(); strings.HasPrefix(line, "RCPT") {
					resp = "550 no such user"
				}
			}
			smtp.Close()
		}
	}()
	config := fmt.Sprintf("{smtp-host: %s, smtp-port: %d, smtp-security: none, mail-from: a@example.org, base-url: 'http://example.org'}", here, l.Addr().(*net.TCPAddr).Port)
	root, superuser := client.Target{Addr: w.Cluster.Addr(0)}, client.Basic(w.Superuser, w.Password)
	var tasks struct {
		Data struct{ Tasks []struct{ ID, State string } }
	}
	err = errors.Join(holdFault(ctx, w.put("trellis.yaml", config), w.faultFunc("rolling restart", 0)(ctx),
		callAPI(root, "POST", "/management/orgs/bench/users", []byte(`{"email":"ana@example.org"}`), nil, superuser),
	), callAPI(root, "GET", "/system/tasks", nil, &tasks, superuser))
	for _, task := range tasks.Data.Tasks {
		if task.State == "dead" {
			err = errors.Join(err, callAPI(root, "DELETE", "/system/tasks/"+task.ID, nil, nil, superuser))
		}
	}
	return err
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
