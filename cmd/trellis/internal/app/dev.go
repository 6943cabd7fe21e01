package app

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// These constants are added to a development node's API port to obtain its cluster and gossip
// ports. The API port of node i is the base port plus i.
const (
	devClusterPortOffset = 1000
	devGossipPortOffset  = 2000
)

// devOverrides lists the settings that [devCluster.startNode] sets regardless of the environment.
var devOverrides = []string{
	"node-id", "data-dir", "http-addr", "cluster-addr", "gossip-addr", "bootstrap-expect", "log-level", "join", "cluster-secret", "superuser-name",
	"functions-base-url",
}

// devCluster is a development cluster whose nodes are child processes.
type devCluster struct {
	nodes   int
	dataDir string
	port    int
	out     io.Writer

	localWebhooks bool
	functionsOrgs []string
	maxAssetMB    int64 // 0 leaves the setting to the nodes
	// standalone is true if the only node needs no cluster and gossip ports.
	standalone bool
	env        []string // defaults for the nodes' environment variables
	// onReady, if not nil, runs once the nodes serve requests. The nodes stop when it returns.
	onReady func(ctx context.Context, superuserPassword string) error
}

func newDev() *cobra.Command {
	d := &devCluster{}
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a project, or a local cluster, for development",
		Long: `In a project, start a server, create the application, and deploy the project
whenever you save a file. The command prints function logs and emails, reads
secrets from .env.local, and stores data in .trellis. It never applies a
destructive change of settings, or migrates stored entities. While it runs, other
commands in the project need no login.
Only the project's organization may run functions, and clients cannot register
another one. The command generates the password of the administrator for each
data directory, and prints it.

Elsewhere, run a cluster on this machine, with one process per node. By default,
data is stored in ./trellis-dev and the APIs listen on ports 8080, 8081 and so on.
The available memory, or GOMEMLIMIT if it is set, is divided among the nodes.
The first organization may run functions if the superuser creates it. Others
must be listed in --functions-orgs.

You can kill a node to test failover. If node 1 exits, its port forwards requests
to another node. All nodes stop when this command exits.

The superuser password is read from TRELLIS_SUPERUSER_PASSWORD. If that variable
is not set, a password is generated and saved to a file.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			d.out = c.OutOrStdout()
			if c.Flags().Changed("max-asset-mb") && d.maxAssetMB <= 0 {
				return fmt.Errorf("--max-asset-mb must be positive (got %d)", d.maxAssetMB)
			}
			if p, err := client.FindProject(); err != nil {
				return err
			} else if p != nil {
				return d.runProject(c, p)
			}
			return d.run(c.Context())
		},
	}
	c.Flags().IntVar(&d.nodes, "nodes", 3, "number of nodes in the cluster, from 1 to 5; a new project has 1")
	c.Flags().StringVar(&d.dataDir, "data-dir", "trellis-dev", "parent directory of the nodes' data directories; a project uses .trellis")
	c.Flags().IntVar(&d.port, "port", 8080, "API port of the first node; further nodes use the following ports. Except for a project's single node, each node also uses its API port plus 1000 and plus 2000")
	webhooks := serve.Settings.Lookup("webhooks-allow-localhost")
	c.Flags().BoolVar(&d.localWebhooks, webhooks.Key, false, webhooks.Help)
	c.Flags().Int64Var(&d.maxAssetMB, "max-asset-mb", 0, "maximum size of an uploaded file, in MiB (default: as for \"trellis serve\")")
	c.Flags().StringSliceVar(&d.functionsOrgs, "functions-orgs", nil, "names or UUIDs of the organizations that may run functions, in addition to that of the project")
	return c
}

func (d *devCluster) run(ctx context.Context) error {
	if d.nodes < 1 || d.nodes > 5 {
		return fmt.Errorf("--nodes must be between 1 and 5 (got %d)", d.nodes)
	}
	offsets := []int{0, devClusterPortOffset, devGossipPortOffset}
	if d.standalone {
		offsets = offsets[:1]
	}
	if limit := 65535 - slices.Max(offsets) - d.nodes; d.port < 1 || d.port > limit {
		return fmt.Errorf("--port must be between 1 and %d (got %d)", limit, d.port)
	}
	if _, err := os.Stat(filepath.Join(d.dataDir, fmt.Sprintf("node-%d", d.nodes+1))); err == nil {
		return fmt.Errorf("--nodes %d is too small: the existing cluster in %s has more nodes", d.nodes, d.dataDir)
	}
	if err := d.checkPorts(offsets); err != nil {
		return err
	}
	for _, key := range devOverrides {
		if os.Getenv(serve.VariableOf(key)) != "" {
			fmt.Fprintf(d.out, "Ignoring %s: trellis dev chooses this setting for each node.\n", serve.VariableOf(key))
		}
	}
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the trellis executable: %w", err)
	}
	secret, err := d.loadOrStoreSecret("secret", rand.Text()+rand.Text())
	if err != nil {
		return err
	}
	password, passwordFile, err := d.password()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx) // canceled on shutdown or when all nodes have exited
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	var remaining atomic.Int32
	remaining.Store(int32(d.nodes)) // #nosec G115 -- at most 5
	for i := range d.nodes {
		cmd, err := d.startNode(ctx, binary, i, secret, password)
		if err != nil {
			return err
		}
		if !d.standalone {
			fmt.Fprintf(d.out, "node-%d: http://%s, process %d\n", i+1, d.addr(0, i), cmd.Process.Pid)
		}
		running.Go(func() {
			err := cmd.Wait()
			if ctx.Err() == nil {
				fmt.Fprintf(d.out, "node-%d exited: %v\n", i+1, err)
			}
			if remaining.Add(-1) == 0 {
				stop(errAllNodesExited)
			}
			if i > 0 || ctx.Err() != nil {
				return
			}
			err = d.forwardFirstPort(ctx)
			if ctx.Err() == nil {
				fmt.Fprintf(d.out, "Failed to forward port %d; use the URL of another node: %v\n", d.port, err)
			}
		})
	}
	switch {
	case !d.awaitReady(ctx):
	case d.onReady == nil:
		d.printReady(passwordFile)
	default:
		if err := d.onReady(ctx, password); ctx.Err() == nil {
			return err
		}
	}
	<-ctx.Done()
	if errors.Is(context.Cause(ctx), errAllNodesExited) {
		return errAllNodesExited
	}
	return nil
}

// checkPorts returns an error if a node's port is in use. The command would otherwise mistake
// another server for its own.
func (d *devCluster) checkPorts(offsets []int) error {
	for i := range d.nodes {
		for _, offset := range offsets {
			conn, err := net.DialTimeout("tcp", d.addr(offset, i), time.Second)
			if err != nil {
				continue
			}
			conn.Close()
			remedy := fmt.Sprintf(`stop the program that uses it, or run "trellis dev --port %d"`, d.port+10)
			if d.onReady != nil && offset == 0 {
				remedy += `. If it is "trellis serve", you can also keep it: run "trellis login", and then "trellis deploy --watch"`
			}
			return fmt.Errorf("port %d is in use; %s", d.port+offset+i, remedy)
		}
	}
	return nil
}

// password returns the superuser password from the environment. If none is set, it returns a
// generated password and the path of the file that stores it.
func (d *devCluster) password() (password, passwordFile string, err error) {
	password = os.Getenv(serve.EnvPrefix + "SUPERUSER_PASSWORD")
	if password != "" {
		return password, "", nil
	}
	const name = "superuser-password"
	password, err = d.loadOrStoreSecret(name, rand.Text())
	return password, filepath.Join(d.dataDir, name), err
}

// printReady prints how to sign in to the cluster. An empty passwordFile means that the password
// comes from the environment.
func (d *devCluster) printReady(passwordFile string) {
	where := "in " + passwordFile
	set := "TRELLIS_SUPERUSER_PASSWORD=$(cat " + passwordFile + ") "
	if passwordFile == "" {
		where, set = "in TRELLIS_SUPERUSER_PASSWORD", ""
	}
	fmt.Fprintf(d.out, "The cluster is ready. The password of the superuser %q is %s\nShow the cluster status: %strellis cluster status --url http://%s\n",
		serve.Defaults.Accounts.SuperuserName, where, set, d.addr(0, 0))
}

var errAllNodesExited = errors.New("all nodes have exited")

// loadOrStoreSecret returns the secret stored in the named file in the data directory. If the file
// cannot be read, it writes the secret supplied by the caller to the file and returns that secret.
func (d *devCluster) loadOrStoreSecret(name, generated string) (string, error) {
	if err := os.MkdirAll(d.dataDir, 0o700); err != nil {
		return "", err
	}
	path := filepath.Join(d.dataDir, name)
	if old, err := os.ReadFile(path); err == nil {
		return strings.TrimSpace(string(old)), nil
	}
	return generated, os.WriteFile(path, []byte(generated+"\n"), 0o600)
}

func (d *devCluster) addr(offset, i int) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(d.port+offset+i))
}

// startNode starts the process of node i. The process receives SIGTERM when ctx is canceled.
func (d *devCluster) startNode(ctx context.Context, binary string, i int, secret, password string) (*exec.Cmd, error) {
	var others []string
	for j := range d.nodes {
		if j != i {
			others = append(others, d.addr(devGossipPortOffset, j))
		}
	}
	cmd := exec.CommandContext(ctx, binary, "serve", "--node-id", fmt.Sprintf("node-%d", i+1),
		"--data-dir", filepath.Join(d.dataDir, fmt.Sprintf("node-%d", i+1)), "--http-addr", d.addr(0, i),
		"--log-level", "warn", "--shutdown-delay", "0s", "--functions-allow-private",
		"--functions-base-url", fmt.Sprint("http://localhost:", d.port+i))
	if d.standalone {
		secret = ""
	} else {
		cmd.Args = append(cmd.Args, "--cluster-addr", d.addr(devClusterPortOffset, i), "--gossip-addr", d.addr(devGossipPortOffset, i), "--bootstrap-expect", strconv.Itoa(d.nodes))
	}
	if len(d.functionsOrgs) > 0 {
		cmd.Args = append(cmd.Args, "--functions-orgs", strings.Join(d.functionsOrgs, ","))
	}
	if d.localWebhooks {
		cmd.Args = append(cmd.Args, "--webhooks-allow-localhost")
	}
	var spoolEnv []string
	if d.maxAssetMB > 0 {
		cmd.Args = append(cmd.Args, "--max-asset-mb", strconv.FormatInt(d.maxAssetMB, 10))
		// A node requires space for two files of the maximum size.
		spoolMB := max(2*d.maxAssetMB, serve.Defaults.Uploads.AllBytes>>20)
		spoolEnv = []string{fmt.Sprint(serve.EnvPrefix, "UPLOADS_MB=", spoolMB)}
	}
	cmd.Env = append(slices.Concat(d.env, spoolEnv, os.Environ()), serve.EnvPrefix+"JOIN="+strings.Join(others, ","), serve.EnvPrefix+"CLUSTER_SECRET="+secret,
		serve.EnvPrefix+"SUPERUSER_NAME="+serve.Defaults.Accounts.SuperuserName, serve.EnvPrefix+"SUPERUSER_PASSWORD="+password,
		fmt.Sprintf("GOMEMLIMIT=%d", server.ProcessMemory().Bytes/int64(d.nodes)))
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 2 * serve.ShutdownTimeout
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start node-%d: %w", i+1, err)
	}
	return cmd, nil
}

// awaitReady waits until every node can serve requests. It returns false if ctx is canceled first.
func (d *devCluster) awaitReady(ctx context.Context) bool {
	httpClient := &http.Client{Timeout: time.Second}
	for i := range d.nodes {
		for !respondsOK(ctx, httpClient, "http://"+d.addr(0, i)+"/status?caught_up=true") {
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
				return false
			}
		}
	}
	return true
}

func respondsOK(ctx context.Context, httpClient *http.Client, url string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return false
	}
	return resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}
