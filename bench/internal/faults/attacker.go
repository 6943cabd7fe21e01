package faults

import (
	"bufio"
	"bytes"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// readMode specifies how much of a response an attacker reads.
type readMode int

const (
	readAll    readMode = iota // Read the whole response and reuse the connection.
	readHeader                 // Read only the header of a successful response.
	readEvent                  // Read an event stream up to its first event.
	readFrames                 // Use HTTP/2, and read up to the response to finalStream.
)

const (
	// uniquePlaceholder is a marker in a raw request. If [attackPlan.Unique] is set, it is replaced
	// with a new value each time the request is sent.
	uniquePlaceholder = "################"
	// connectInterval is the delay between opening successive connections of an attack. It keeps an
	// attack with thousands of connections from starving the other attacks in this process.
	connectInterval = time.Millisecond
	// maxHandshakes is the number of connections that one attack opens concurrently. Thousands of
	// TLS handshakes would delay this process until the node's timeouts close its connections.
	maxHandshakes = 16
	// maxHeadStart is the maximum time for which the other attacks wait for an early one.
	maxHeadStart = time.Minute
	// reconnectDelay is the delay before an attacker replaces a closed connection.
	reconnectDelay = 10 * time.Millisecond
	// streamRetryDelay is the delay before retrying a rejected event stream. It matches a browser's
	// retry delay.
	streamRetryDelay = 5 * time.Second
	// unreadHold is the time for which an attacker leaves a response unread.
	unreadHold = 5 * time.Second
)

// attackPlan describes the traffic of one attack. The fields are exported for encoding/gob.
type attackPlan struct {
	Requests     [][]byte      // raw HTTP requests, which each connection sends in a loop
	Connections  int           // minimum total number of connections that the attacking clients open
	Read         readMode      // how much of each response is read
	Hold         time.Duration // how long to keep the connection open after partially reading a response
	Unique       bool          // whether to replace uniquePlaceholder with a new value in each request
	Concentrated bool          // whether to connect from a single address to a single node
	Early        bool          // whether the other attacks wait until each connection has an outcome
	TimesOut     bool          // whether status 408 is an intended outcome

	probes []probe // requests that verify sends; the attacker process does not receive them
}

// verify returns an error unless the plan's requests reach their target on an idle node. Responses
// during the attack cannot show that, because an overloaded node may reject all of them.
func (p *attackPlan) verify(ctx context.Context, node string) (err error) {
	if p.Read == readFrames {
		node = client.HTTP2Addr(node)
	}
	for _, probe := range p.probes {
		err = errors.Join(err, probe.check(node))
	}
	if err != nil {
		return err
	}
	if p.Read != readFrames {
		return nil
	}
	conn, err := client.DialContext(ctx, &net.Dialer{Timeout: client.Timeout}, node)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(client.Timeout)); err != nil {
		return err
	}
	if _, err := conn.Write(p.Requests[0]); err != nil {
		return err
	}
	if status := finalStatus(conn); status != "200" {
		return fmt.Errorf("request after the HTTP/2 frames: got %s, want 200", status)
	}
	return nil
}

// attackJob is the input of the attacker process.
type attackJob struct {
	Plans     []attackPlan
	Nodes     []string
	Clients   int
	Addresses int // number of loopback source addresses that the clients share
}

// attackResult summarizes the responses to one attack.
type attackResult struct {
	Connections int
	Sent        int
	Reached     int            // number of responses, excluding unintended ones with status 408
	Outcomes    map[string]int // number of responses by status and error code
	Slowest     time.Duration  // highest latency of any completed request
}

// startAttacker runs an attack job in a child process at the given nice level, so that the attack
// does not delay the victim's clients, which run in this process. It returns when all attacks have
// started. The caller must call the returned function to stop the attack and obtain one result for
// each attack plan.
func startAttacker(ctx context.Context, job *attackJob, nice int) (stop func() ([]attackResult, error), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("locate current executable: %w", err)
	}
	cmd := exec.CommandContext(ctx, "nice", "-n", strconv.Itoa(nice), self, "attacker")
	cmd.Stderr = os.Stderr
	output, err := cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start attacker process: %w", err)
	}
	decoder := gob.NewDecoder(output)
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start attacker process: %w", err)
	}
	stop = func() (results []attackResult, err error) {
		if err := errors.Join(input.Close(), decoder.Decode(&results), cmd.Wait()); err != nil {
			return nil, fmt.Errorf("stop attacker process: %w", err)
		}
		return results, nil
	}
	var started bool
	if err = gob.NewEncoder(input).Encode(job); err == nil {
		err = decoder.Decode(&started)
	}
	if err != nil {
		_, stopErr := stop()
		return nil, errors.Join(fmt.Errorf("send job to attacker process: %w", err), stopErr)
	}
	return stop, nil
}

// attackerCommand returns the command of the child process. It reads a job from standard input,
// and attacks until standard input is closed. It writes true to standard output when all attacks
// have started, and the results when they have ended.
func attackerCommand() *cobra.Command {
	return &cobra.Command{
		Use: "attacker", Short: "Send the requests of the attack command", Hidden: true, Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var job attackJob
			if err := gob.NewDecoder(os.Stdin).Decode(&job); err != nil {
				return fmt.Errorf("read job from standard input: %w", err)
			}
			ctx, cancel := context.WithCancel(c.Context())
			defer cancel()
			go func() { // This goroutine runs until standard input is closed or the process exits.
				_, _ = io.Copy(io.Discard, os.Stdin) // A read error also means that the parent process has finished.
				cancel()
			}()
			output := gob.NewEncoder(os.Stdout)
			wait := job.start(ctx)
			if err := output.Encode(true); err != nil {
				return fmt.Errorf("report start of attacks: %w", err)
			}
			return output.Encode(wait())
		},
	}
}

// clientsOf returns the indexes of the clients that run the attack plan with the given index.
// Clients are assigned round-robin, so that every client runs at least one plan and every plan has
// at least one client. All attacks therefore run concurrently.
func (j *attackJob) clientsOf(plan int) (clients []int) {
	for i := plan; i < max(j.Clients, len(j.Plans)); i += len(j.Plans) {
		clients = append(clients, i%j.Clients)
	}
	return clients
}

// start starts all plans, which run until ctx is canceled. The returned function waits for them.
func (j *attackJob) start(ctx context.Context) (wait func() []attackResult) {
	results := make([]attackResult, len(j.Plans))
	var running, early sync.WaitGroup
	headStart, endHeadStart := context.WithTimeout(ctx, maxHeadStart)
	defer endHeadStart()
	for p, plan := range j.Plans {
		clients := j.clientsOf(p)
		results[p] = attackResult{Connections: max(plan.Connections, len(clients)), Outcomes: map[string]int{}}
		a := &attacker{attackPlan: plan, result: &results[p], handshakes: make(chan struct{}, maxHandshakes)}
		for i := range results[p].Connections {
			id := clients[i%len(clients)]
			node := j.Nodes[(p+i)%len(j.Nodes)]
			if plan.Concentrated {
				id, node = clients[0], j.Nodes[0]
			}
			source := net.IPv4(127, 0, 0, byte(2+id%j.Addresses)) // The victim uses 127.0.0.1.
			if plan.Early {
				early.Add(1)
				running.Go(func() { a.run(ctx, source, node, i, sync.OnceFunc(early.Done)) })
				continue
			}
			running.Go(func() {
				<-headStart.Done()
				a.run(ctx, source, node, i, func() {})
			})
		}
	}
	running.Go(func() {
		early.Wait()
		endHeadStart()
	})
	<-headStart.Done()
	return func() []attackResult {
		running.Wait()
		return results
	}
}

// attacker runs one plan. It is safe for concurrent use.
type attacker struct {
	attackPlan
	handshakes chan struct{} // holds one element for each connection that is being opened

	mu     sync.Mutex // guards result
	result *attackResult
}

// run sends requests over one connection, reconnecting as needed, until ctx is canceled. The index
// argument determines the connection's start delay and which request it sends first. It calls
// attempted after each outcome and when it returns.
func (a *attacker) run(ctx context.Context, source net.IP, node string, index int, attempted func()) {
	defer attempted()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: source}, Control: deferPortSelection}
	if a.Read == readFrames {
		node = client.HTTP2Addr(node)
	}
	next := index
	for delay := time.Duration(index) * connectInterval; client.Sleep(ctx, delay) == nil; {
		delay = reconnectDelay
		a.handshakes <- struct{}{}
		conn, err := client.DialContext(ctx, &dialer, node)
		<-a.handshakes
		if err != nil {
			a.record(ctx, "connection failed", 0)
			attempted()
			delay = time.Second
			continue
		}
		unregister := context.AfterFunc(ctx, func() { _ = conn.Close() })
		reader := bufio.NewReader(conn)
		var outcome string
		for reusable := true; reusable; next++ {
			start := time.Now()
			outcome, reusable = a.exchange(conn, reader, a.Requests[next%len(a.Requests)])
			a.record(ctx, outcome, time.Since(start))
			attempted()
		}
		switch {
		case outcome == "200":
			_ = client.Sleep(ctx, a.Hold) // The loop condition detects cancellation.
		case a.Read == readEvent:
			delay = streamRetryDelay
		}
		unregister()
		_ = conn.Close()
	}
}

// deferPortSelection makes the kernel choose the source port at connect time instead of bind time.
// Choosing at bind time is slow once an address has thousands of connections.
func deferPortSelection(_, _ string, socket syscall.RawConn) (err error) {
	controlErr := socket.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
	})
	return errors.Join(controlErr, err)
}

// exchange sends one request and reads as much of the response as the plan specifies. It returns
// the outcome, and whether the connection can be used for another request.
func (a *attacker) exchange(conn net.Conn, reader *bufio.Reader, request []byte) (outcome string, reusable bool) {
	if a.Unique {
		request = bytes.ReplaceAll(request, []byte(uniquePlaceholder), fmt.Appendf(nil, "%016x", rand.Uint64()))
	}
	a.mu.Lock()
	a.result.Sent++
	a.mu.Unlock()
	// Read the response even if the write fails, because the server may respond and close the
	// connection before it has read the whole request.
	_, writeErr := conn.Write(request)
	if a.Read == readFrames {
		return finalStatus(reader), false
	}
	resp, err := http.ReadResponse(reader, nil) //nolint:bodyclose // Close would read the rest; the caller closes conn
	if err != nil {
		return "no response", false
	}
	outcome = strconv.Itoa(resp.StatusCode)
	switch {
	case resp.StatusCode != http.StatusOK:
		var envelope struct{ Error string }
		if json.NewDecoder(resp.Body).Decode(&envelope) == nil {
			outcome += " " + envelope.Error
		}
	case a.Read == readHeader:
		return outcome, false
	case a.Read == readEvent:
		if _, err := nextEvent(bufio.NewReader(resp.Body)); err != nil {
			outcome += " without an event" // A stream that closes before its first event was rejected by the server.
		}
		return outcome, false
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return outcome, a.Read == readAll && writeErr == nil && err == nil && !resp.Close
}

// record counts the outcome of a request, unless the request was interrupted because the attack
// ended.
func (a *attacker) record(ctx context.Context, outcome string, elapsed time.Duration) {
	if ctx.Err() != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.result.Outcomes[outcome]++
	code, _, _ := strings.Cut(outcome, " ")
	if status, err := strconv.Atoi(code); err == nil && (status != http.StatusRequestTimeout || a.TimesOut) {
		a.result.Reached++
	}
	a.result.Slowest = max(a.result.Slowest, elapsed)
}

// nextEvent returns the data of the next server-sent event, skipping events without data.
func nextEvent(stream *bufio.Reader) (string, error) {
	for {
		line, err := stream.ReadString('\n')
		if err != nil {
			return "", fmt.Errorf("read event: %w", err)
		}
		if data, ok := strings.CutPrefix(line, "data:"); ok {
			return data, nil
		}
	}
}
