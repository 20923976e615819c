# Enables the REST API, turns off mail, and prints the administrator's API key.
Setting.rest_api_enabled = "1"
Setting.notified_events = []
admin = User.find_by!(login: "admin")
admin.update!(must_change_passwd: false)
puts admin.api_key
