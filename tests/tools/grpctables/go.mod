module windlass.io/windlass/tests/tools/grpctables

go 1.27.0
