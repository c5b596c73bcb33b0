package api

import (
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
)

// LedgerQuery selects rows of the ledger. All fields are optional.
type LedgerQuery struct {
	Match     string `url:"q" empty:"send"` // module patterns; for [ListAffected] also the ID of an advisory
	Client    string `url:"client" empty:"send"`
	Since     string `url:"since"`     // a period, such as 30d
	Kind      string `url:"kind"`      // a [ledger.Kind]; only for [Who]
	Malicious string `url:"malicious"` // 1 or 0; only for [ListAffected]
}

// Affected is the response body of [ListAffected].
type Affected struct {
	ledger.Answer
	Versions   map[string][]string           `json:"versions"`   // ids of advisories, by module@version
	Advisories map[string]*advisory.Advisory `json:"advisories"` // by id
	// Selected is the advisory ID that the query asked about, if any.
	Selected string `json:"selected,omitempty"`
}
