// The script of the login page. It signs in with the token of a link.
"use strict";

function signIn() {
  const token = location.hash.slice(1);
  if (!token) return;

  // A busy computer shows this page for seconds, and the user has nothing to do.
  document.getElementById("advice").textContent = "One moment, please.";

  // The token must not stay in the history.
  history.replaceState(null, "", "/login");
  const form = document.querySelector("form");
  form.append(Object.assign(document.createElement("input"), { type: "hidden", name: "token", value: token }));
  form.submit();
}

signIn();
addEventListener("hashchange", signIn);
