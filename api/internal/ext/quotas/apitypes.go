package quotas

// This file declares the parameters, requests and responses of the package's routes.

type quotaRequest struct {
	Bytes     int64 `json:"bytes,omitempty" nullable:"true" doc:"quota of the application"`
	UserBytes int64 `json:"userBytes,omitempty" nullable:"true" doc:"quota of each user"`
}

type userUsage struct {
	Used int64 `json:"used" doc:"number of bytes"`
}
