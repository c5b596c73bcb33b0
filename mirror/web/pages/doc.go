// Package pages serves the pages about stored modules.
//
//	/modules/               a module's README, packages and versions     NewOverview
//	/pkg/, /src/, /raw/     documentation and source                     NewCode
//	/diff/                  the changes between two versions             NewChanges
//	/search, /dependents/   search results and dependents                NewSearch
//
// All content is read through the "stored" package, which checks access, so readers see only the
// modules that they may download.
package pages
