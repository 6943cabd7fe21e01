package faults

import (
	"errors"
	"fmt"
	"os"
	"regexp"
)

// minCPUs is the smallest CPU quota that Linux accepts.
const minCPUs = 0.01

// peerRejection matches the log lines in which a node rejects a peer or blames the cluster secret.
var peerRejection = regexp.MustCompile(`.*(rejecting its Raft messages|cluster secret|wrong_secret).*`)

// prepareCPULimit validates --cpus and selects the fault for it. After any other fault, the nodes
// would be right to reject the one that has failed.
func (s *soaker) prepareCPULimit() error {
	switch {
	case s.CPUs == 0:
		return nil
	case s.CPUs < minCPUs:
		return fmt.Errorf("--cpus must be 0 or at least %v (got %v)", minCPUs, s.CPUs)
	case len(s.only) > 0:
		return errors.New("--cpus cannot be combined with --faults")
	}
	s.only = []string{"kill-all"}
	s.single = true // Otherwise, compiling the engine for functions would dominate the run.
	return nil
}

// checkNoRejections returns an error if --cpus is set and a node's log matches peerRejection.
func (s *soaker) checkNoRejections() error {
	if s.CPUs == 0 {
		return nil
	}
	var rejections []string
	for i := range s.Nodes {
		log, err := os.ReadFile(s.Cluster.LogFile(i))
		if err != nil {
			return err
		}
		for _, line := range peerRejection.FindAll(log, -1) {
			rejections = append(rejections, fmt.Sprintf("node %d rejected a peer: %s", i, line))
		}
	}
	return joinViolations(rejections)
}
