package anonymous

import "github.com/trellisdb/trellis/api/internal/base/route"

type upgradeRequest struct {
	Email    string `json:"email"`
	Password string `json:"password"`
	Username string `json:"username,omitempty"`

	Profile route.Object `json:"profile,omitempty" doc:"properties to add to the user; only in a JSON body"`
}

type upgradedUser struct {
	Activated bool   `json:"activated" doc:"whether the user can sign in"`
	Email     string `json:"email"`
	Username  string `json:"username"`
	UUID      string `json:"uuid"`
}
