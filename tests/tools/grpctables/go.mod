module windlass.io/windlass/tests/tools/grpctables

go 1.26.0
