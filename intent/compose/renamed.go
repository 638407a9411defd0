package compose

import (
	"io/fs"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use LocalDataImport.
type Data = LocalDataImport

// Deprecated: Use DeployedApp.
type Declared = DeployedApp

// Deprecated: Use LocalPathInfo.
type Entry = LocalPathInfo

// Deprecated: Use InspectLocalPath.
func Examine(files fs.FS, name string) (e LocalPathInfo, err error) {
	return InspectLocalPath(files, name)
}

// Deprecated: Use AppSetNameForProject.
func SetName(project string) string { return AppSetNameForProject(project) }
