package e2e

import "net/http"

// guardDocuments are the files that the rows below need in each module.
const guardDocuments = "\n-- README.md --\n# Title\n-- sub/a.go --\n// Package sub has a needle.\npackage sub"

// Rows of guardRows for the views of documentation, source and search.
var (
	guardPackageRows = []guardRow{
		{url: "/pkg/{path}@{version}", want: wantPackage},
		{url: "/{path}@on-{version}/sub", want: wantPackage},
		{url: "/pkg/{path}/sub@v1.0?tab=licenses", want: wantLatest},
	}
	guardSourceRows = []guardRow{
		{url: "/src/{path}@{version}/a.go", want: wantSource},
		{url: "/src/{path}@{version}/README.md?view=formatted", want: wantSource},
	}
	guardRecentRow   = guardRow{url: "/who", want: wantLogin("", http.StatusOK)}
	guardSynopsisRow = guardRow{url: "/search?q=needle", want: wantAlways(http.StatusOK), shows: showsAllowed}
)
