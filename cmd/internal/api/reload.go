package api

// Reloaded is the answer to POST /v1/node/reload.
type Reloaded struct {
	Error    string   `json:"error,omitempty"` // why nothing was changed; "": the reload has worked
	Changed  []string `json:"changed"`         // the settings whose new values are in force
	Restart  []string `json:"restart"`         // changed settings that need a restart
	Warnings []string `json:"warnings,omitempty"`
}
