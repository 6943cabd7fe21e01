package server

import "fmt"

const (
	insteadOfStoreJobs   = `export and import jobs on S3 are not supported; use "trellis export" and "trellis import"`
	insteadOfPushWorkers = "the limit for each notifier is fixed; use push-in-flight to limit the messages of a node"
)

// removedSettings maps the key of each setting that an earlier release had to its alternative.
var removedSettings = map[string]string{
	"export-any-endpoint":  insteadOfStoreJobs,
	"export-endpoint":      insteadOfStoreJobs,
	"export-path-style":    insteadOfStoreJobs,
	"export-region":        insteadOfStoreJobs,
	"push-gcm-endpoint":    "Google has shut down the legacy FCM API; add a serviceAccount to each Google notifier",
	"push-workers-apple":   insteadOfPushWorkers,
	"push-workers-google":  insteadOfPushWorkers,
	"push-workers-noop":    insteadOfPushWorkers,
	"push-workers-webpush": insteadOfPushWorkers,
	"push-workers-windows": insteadOfPushWorkers,
}

// CheckNotRemoved returns an error that names the alternative if key is a removed setting.
func CheckNotRemoved(key string) error {
	if alternative, removed := removedSettings[key]; removed {
		return fmt.Errorf("setting %q was removed: %s", key, alternative)
	}
	return nil
}
