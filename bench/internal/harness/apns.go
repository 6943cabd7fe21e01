package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/trellisdb/trellis/bench/internal/apns"
)

// StartAPNs starts a fake APNs service, and configures the nodes that start later to use it.
func (b *TestCluster) StartAPNs() (*apns.Service, error) {
	service, err := apns.Start()
	if err != nil {
		return nil, err
	}
	b.Cleanups = append(b.Cleanups, service.Close)
	ca := filepath.Join(b.Scratch, "ca.pem")
	config := filepath.Join(b.Scratch, "trellis.yaml")
	text := fmt.Sprintf("push-apns-production: %s\npush-ca-file: %s\n", service.URL(), ca)
	if err := errors.Join(os.WriteFile(ca, service.CA(), 0o600), os.WriteFile(config, []byte(text), 0o600)); err != nil {
		return nil, fmt.Errorf("configure push service: %w", err)
	}
	b.Args = append(b.Args, "--config", config)
	return service, nil
}
