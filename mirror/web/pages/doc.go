// Package pages serves the pages about stored modules.
//
//	/modules/               a module's README, packages and versions     NewOverview
//	/pkg/, /src/, /raw/     documentation and source                     NewCode
//	/diff/                  the changes between two versions             NewChanges
//	/search, /dependents/   search results and dependents                NewSearch
//
// All content comes from package stored, so a reader sees only the modules that the reader may
// download.
package pages
