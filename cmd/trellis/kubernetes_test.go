package main

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// manifestContainer is the part of a Kubernetes container that determines how its process starts.
type manifestContainer struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef struct {
				FieldPath string `yaml:"fieldPath"`
			} `yaml:"fieldRef"`
			SecretKeyRef struct{ Key string } `yaml:"secretKeyRef"`
		} `yaml:"valueFrom"`
	}
	EnvFrom []struct {
		SecretRef struct{ Name string } `yaml:"secretRef"`
	} `yaml:"envFrom"`
}

// readContainer returns the first container of a manifest in docs/install.
func readContainer(t *testing.T, name string) manifestContainer {
	t.Helper()
	text, err := os.ReadFile("../../docs/install/" + name)
	if err != nil {
		t.Fatal(err)
	}
	type podSpec struct{ Containers []manifestContainer }
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var object struct {
			Spec struct {
				Pod      podSpec `yaml:",inline"`
				Template struct{ Spec podSpec }
			}
		}
		if err := decoder.Decode(&object); err != nil {
			t.Fatalf("find a container in %s: %v", name, err)
		}
		for _, spec := range []podSpec{object.Spec.Pod, object.Spec.Template.Spec} {
			if len(spec.Containers) > 0 {
				return spec.Containers[0]
			}
		}
	}
}

// simulatedPods runs containers as local processes. The pods share an IP address, so each one gets
// its own ports in place of 8080 to 8083.
type simulatedPods struct {
	t       *testing.T
	ip      string
	backups string // directory for scheduled backups
	volumes [3]string
	ports   [3][4]string
}

func newSimulatedPods(t *testing.T, ip string) *simulatedPods {
	s := &simulatedPods{t: t, ip: ip, backups: t.TempDir()}
	for i := range s.ports {
		s.volumes[i] = t.TempDir()
		for j := range s.ports[i] {
			_, s.ports[i][j], _ = strings.Cut(nodetest.FreeAddr(t), ":")
		}
	}
	return s
}

// command returns a command that runs in pod i, with the environment of the image and of c.
func (s *simulatedPods) command(i int, c manifestContainer, args ...string) *exec.Cmd {
	s.t.Helper()
	var peers []string
	for _, ports := range s.ports {
		peers = append(peers, net.JoinHostPort(s.ip, ports[2]))
	}
	replacements := []string{"trellis-nodes:8082", strings.Join(peers, ","), "/var/lib/trellis", s.volumes[i]}
	for j, port := range s.ports[i] {
		replacements = append(replacements, fmt.Sprintf(":808%d", j), ":"+port)
	}
	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		s.t.Fatal(err)
	}
	cmd := exec.Command(binary)
	cmd.Env = []string{runMainVariable + "=1"}
	for _, variable := range regexp.MustCompile(`TRELLIS_\w+=\S+`).FindAllString(string(dockerfile), -1) {
		cmd.Env = append(cmd.Env, strings.NewReplacer(replacements...).Replace(variable))
	}
	for _, from := range c.EnvFrom {
		if from.SecretRef.Name == "trellis-backup" {
			cmd.Env = append(cmd.Env, "TRELLIS_BACKUP_TO="+s.backups)
		}
	}
	sources := map[string]string{
		"metadata.name": fmt.Sprintf("trellis-%d", i), "status.podIP": s.ip,
		"cluster-secret": testSecret, "superuser-password": testPassword,
		// The first pod has no zone label.
		"metadata.labels['topology.kubernetes.io/zone']": []string{"", "zone-b", "zone-c"}[i],
	}
	for _, e := range c.Env {
		value := cmp.Or(e.Value, sources[e.ValueFrom.FieldRef.FieldPath], sources[e.ValueFrom.SecretKeyRef.Key])
		cmd.Env = append(cmd.Env, e.Name+"="+value)
		replacements = append(replacements, "$("+e.Name+")", value)
	}
	for _, arg := range args {
		cmd.Args = append(cmd.Args, strings.NewReplacer(replacements...).Replace(arg))
	}
	return cmd
}

func (s *simulatedPods) start(i int, c manifestContainer) *process {
	s.t.Helper()
	return spawn(s.t, net.JoinHostPort(s.ip, s.ports[i][0]), s.command(i, c, c.Args...))
}

// exec runs a command in the first pod until it succeeds, and returns its standard output.
func (s *simulatedPods) exec(c manifestContainer, args ...string) (out []byte) {
	s.t.Helper()
	stderr := &syncBuffer{}
	waittest.Until(s.t, strings.Join(args, " ")+" succeeds", func() bool {
		cmd := s.command(0, c, args...)
		cmd.Stderr = stderr
		var err error
		out, err = cmd.Output()
		return err == nil
	}, stderr)
	return out
}

// wantNodes waits until the cluster lists every pod with its address and zone.
func (s *simulatedPods) wantNodes(c manifestContainer) {
	s.t.Helper()
	log := &syncBuffer{}
	for i, zone := range []string{"", "zone-b", "zone-c"} {
		row := regexp.MustCompile(fmt.Sprintf("trellis-%d.*%s.* %s ", i, zone, regexp.QuoteMeta(net.JoinHostPort(s.ip, s.ports[i][1]))))
		waittest.Until(s.t, "a node matches "+row.String(), func() bool {
			nodes := s.exec(c, "cluster", "nodes")
			fmt.Fprintf(log, "%s", nodes)
			return row.Match(nodes)
		}, log)
	}
}

// TestKubernetesManifests follows docs/operations/containers.md with local processes.
func TestKubernetesManifests(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	node, ip := readContainer(t, "kubernetes.yaml"), "::1"
	if ln, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Logf("testing only IPv4: %v", err)
		ip = "127.0.0.1"
	} else {
		_ = ln.Close() // the listener was only a probe
	}
	var exits time.Time // if not zero, the time from which the requested pod may have stopped
	want := func(status int, method, url, password, body string) {
		t.Helper()
		req, err := http.NewRequest(method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if password != "" {
			req.SetBasicAuth(serve.Defaults.Accounts.SuperuserName, password)
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil && !exits.IsZero() && time.Now().After(exits) {
			t.Logf("the machine stalled for the whole shutdown delay: %v", err)
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close() // only the status code is needed
		if res.StatusCode != status {
			t.Fatalf("%s %s: got status %d, want %d", method, url, res.StatusCode, status)
		}
	}

	pods := newSimulatedPods(t, ip)
	old := []*process{pods.start(0, node), pods.start(1, node), pods.start(2, node)}
	for _, p := range old {
		p.awaitServing()
	}
	pods.wantNodes(node)
	const organization = `{"organization":"acme","username":"dana","email":"dana@example.org","password":"open sesame"}`
	want(400, "POST", old[0].url+"/management/orgs", "", organization)
	want(200, "POST", old[0].url+"/management/orgs", testPassword, organization)
	want(401, "POST", old[1].url+"/acme/sandbox/notes", "", `{"name":"milk"}`)
	want(200, "POST", old[1].url+"/acme/sandbox/notes", testPassword, `{"name":"milk"}`)
	waittest.Until(t, "a scheduled backup exists", func() bool {
		files, err := filepath.Glob(filepath.Join(pods.backups, "*.tar"))
		return err == nil && len(files) > 0
	})
	backup := pods.exec(node, "backup", "--out", "-")

	// The old cluster shuts down while the new one is restored.
	exits = time.Now().Add(10 * time.Second) // --shutdown-delay in the manifest
	if err := old[2].cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the terminating pod fails its readiness probe", func() bool { return !old[2].isServing() })
	want(200, "GET", old[2].url+"/acme/sandbox/notes/milk", testPassword, "")
	exits = time.Time{}

	pods = newSimulatedPods(t, "127.0.0.1")
	restorer := readContainer(t, "kubernetes-restore.yaml")
	cmd := pods.command(0, restorer, restorer.Args...)
	cmd.Stdin = bytes.NewReader(backup)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	pods.start(0, node).awaitServing()
	for _, p := range []*process{pods.start(1, node), pods.start(2, node)} {
		p.awaitServing()
		want(200, "GET", p.url+"/acme/sandbox/notes/milk", testPassword, "")
	}
	pods.wantNodes(node)
	pods.exec(node, "cluster", "resume")
	if err := old[2].cmd.Wait(); err != nil {
		t.Errorf("graceful shutdown: %v\n%s", err, old[2].out)
	}
}
