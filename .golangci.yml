version: "2"
run:
  build-tags: [heavy]
linters:
  default: standard
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errorlint
    - forbidigo
    - misspell
    - revive
    - unconvert
    - unparam
  settings:
    misspell:
      ignore-rules: [mosquitto]
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: context-as-argument
    depguard:
      rules:
        pure:
          files: ["**/consensus/state/*.go", "**/consensus/topology/*.go", "**/consensus/planner/*.go", "**/spec/expr/*.go", "**/spec/cron/*.go", "**/workload/*.go", "**/reflexes/*.go", "!$test"]
          deny:
            - {pkg: net$, desc: pure packages do no I/O}
            - {pkg: net/http, desc: pure packages do no I/O}
            - {pkg: os, desc: pure packages do no I/O}
            - {pkg: math/rand, desc: pure packages draw nothing}
            - {pkg: math/rand/v2, desc: pure packages draw nothing}
            - {pkg: log/slog, desc: pure packages log nothing}
    forbidigo:
      forbid:
        - {pattern: '^fmt\.Print.*$', msg: print through the command's writer}
        - {pattern: '^time\.Sleep$', msg: wait for the condition itself}
    errcheck:
      exclude-functions: [fmt.Fprintf, fmt.Fprintln, fmt.Fprint, golang.org/x/sys/unix.Close]
    staticcheck:
      checks: [all, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001]
  exclusions:
    rules:
      - {path: _test\.go, linters: [bodyclose, errcheck, errorlint, forbidigo, ineffassign, revive, staticcheck, unparam]}
      # The rigs are tests that other tests import.
      - {path: ^integration/, linters: [errcheck, forbidigo]}
      # What is only read, or already broken, has nothing to say when it is closed;
      # files that are written are closed with errors.Join.
      - {source: '\.Close\(\)', linters: [errcheck]}
      # The comments of the event structs are the text of EVENTS.md.
      - {path: '^events/(fields_|names)', linters: [revive]}
      # The linter does not see that hidden.Of reaches these embedded fields through a type parameter.
      - {path: ^internal/lib/hidden/, linters: [unused]}
      - {text: '^(field|type) (exprValue|seamsField|existingConnection|connector) is unused', linters: [unused]}
formatters:
  enable: [gofmt]
