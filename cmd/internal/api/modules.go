package api

import (
	"fmt"
	"time"
)

// ModuleQuery selects a page of [ListModules]. All fields are optional.
type ModuleQuery struct {
	Match    string `url:"q"`        // module patterns, and a range of versions
	Versions string `url:"versions"` // 1: a row for each version, not for each module
	Licences string `url:"licenses"` // 1: read every unread licence; pages may then be shorter
	Since    string `url:"since"`    // only versions first stored since this date, time or age, such as 7d
	After    string `url:"after"`    // [ModuleList.Next] of the previous page
	Limit    string `url:"limit"`    // rows, at most and by default [MaxModuleRows]
}

// SinceTime parses q.Since. It returns the zero time if that is empty.
func (q ModuleQuery) SinceTime(now time.Time) (time.Time, error) {
	since, _, err := parseMoment("since", q.Since, now)
	if err != nil || q.Since == "" {
		return since, err
	}

	if since.Unix() <= 0 || since.After(now.Add(time.Minute)) {
		return since, fmt.Errorf("since %.40q: want a time in the past, after 1970", q.Since)
	}
	return since.UTC(), nil
}

// MaxModuleRows is the size of the largest page of [ListModules].
const MaxModuleRows = 20_000

// ModuleList is the response body of [ListModules].
type ModuleList struct {
	Modules []StoredModule `json:"modules"`
	Next    string         `json:"next,omitempty"` // empty on the last page
	// Since is the time that [ModuleQuery.Since] stands for. A node that ignores the parameter omits it.
	Since time.Time `json:"since,omitzero"`
	// Warnings say why a module may have been used later than its row says.
	Warnings []string `json:"warnings,omitempty"`
}

// StoredModule sums up the stored versions of a module that a query selects.
type StoredModule struct {
	Module   string `json:"module"`
	Version  string `json:"version"`  // the highest
	Versions int    `json:"versions"` // with or without a zip
	Zips     int    `json:"zips"`
	Bytes    int64  `json:"bytes"` // of one copy of the zips
	Private  bool   `json:"private,omitempty"`
	// Licences has the different licences of the public versions whose zips have been read.
	Licences []string `json:"licenses,omitempty"`
	Unread   int      `json:"licensesUnread,omitempty"` // the stored public zips that have not been read
	// LastUsed is the last download of a zip from any node or edge. It is zero if the ledgers have
	// none.
	LastUsed time.Time `json:"lastUsed,omitzero"`
	// FirstStored is when the first file of these versions was stored. It is set only with
	// [ModuleQuery.Since], and not if the version is so old that the catalog has no time for it.
	FirstStored time.Time `json:"firstStored,omitzero"`
}

// InfoQuery selects the module for which [ListInfos] returns the stored .info files. The response
// omits pseudo-versions.
type InfoQuery struct {
	Module string `url:"module"`
}
