package nodetest

import (
	"net"
	"testing"
)

// Another process claims blocks in the same way, so this test calls claimBlock in its place.
func TestProcessesGetDisjointPorts(t *testing.T) {
	const wanted = 3 * blockSize
	seen := map[int]bool{}
	for range wanted {
		addr, err := net.ResolveTCPAddr("tcp", FreeAddr(t))
		if err != nil {
			t.Fatal(err)
		}
		seen[addr.Port] = true
	}
	if len(seen) != wanted {
		t.Fatalf("got %d distinct ports, want %d", len(seen), wanted)
	}
	for range 2 * blocks {
		claim, first, err := claimBlock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for port := first; port < first+blockSize; port++ {
			if seen[port] {
				t.Fatalf("port %d was allocated, but its block could be claimed again", port)
			}
		}
		if err := claim.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
