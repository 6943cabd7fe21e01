package sessions

type revokeParams struct {
	Token string `json:"token,omitempty" doc:"token to revoke"`
}
