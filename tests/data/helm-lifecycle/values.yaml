colour: red
extra: false
# The event whose first hook fails.
fails: ""
