//! Sends notifications over HTTP and SMTP.
