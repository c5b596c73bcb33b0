package api

import "time"

// ModuleQuery selects a page of [ListModules]. All fields are optional.
type ModuleQuery struct {
	Match    string `url:"q"`        // module patterns, and a range of versions
	Versions string `url:"versions"` // 1: a row for each version, not for each module
	Licences string `url:"licenses"` // 1: read every unread licence; pages may then be shorter
	After    string `url:"after"`    // [ModuleList.Next] of the previous page
	Limit    string `url:"limit"`    // rows, at most and by default [MaxModuleRows]
}

// MaxModuleRows is the size of the largest page of [ListModules].
const MaxModuleRows = 20_000

// ModuleList is the response body of [ListModules].
type ModuleList struct {
	Modules []StoredModule `json:"modules"`
	Next    string         `json:"next,omitempty"` // empty on the last page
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
}

// InfoQuery selects the module for which [ListInfos] returns the stored .info files. The response
// omits pseudo-versions.
type InfoQuery struct {
	Module string `url:"module"`
}
