package webhooks

// This file declares the parameters, requests and responses of the package's routes.

type webhookUpdate struct {
	Name       string            `json:"name,omitempty" doc:"identifies the webhook in a configuration"`
	URL        string            `json:"url,omitempty" doc:"URL that receives the changes"`
	Collection string            `json:"collection,omitempty" doc:"collection to watch"`
	QL         string            `json:"ql,omitempty" doc:"condition that the entities must match"`
	Since      string            `json:"since,omitempty" doc:"position after which delivery continues"`
	Paused     bool              `json:"paused,omitempty"`
	MaxChanges int               `json:"maxChanges,omitempty" doc:"maximum number of changes per message"`
	Headers    map[string]string `json:"headers,omitempty" nullable:"true" doc:"custom request headers"`
}

type webhookRequest struct {
	webhookUpdate
	URL        string `json:"url" doc:"URL that receives the changes"`
	Collection string `json:"collection" doc:"collection to watch"`
}
