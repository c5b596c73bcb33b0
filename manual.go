// Package modmirror embeds the manual, which each node serves at /manual/.
//
// This is the only code at the top of the repository. It has to be here because a package can embed
// only files in or below its own directory, and README.md is the manual's first page. The program
// is in cmd/modmirror, and CONTRIBUTING.md explains the layout of the repository.
package modmirror

import "embed"

// Manual contains README.md and the pages and images in docs/, at the same paths as in the
// repository.
//
//go:embed README.md docs/*.md docs/images
var Manual embed.FS
